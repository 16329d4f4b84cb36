import Foundation
import Roost

/// The training guest with the app's own data, which it prepares for each task's model. It also keeps the newest model,
/// and caches the outputs of a frozen backbone.
public struct Trainer: Sendable {
    private let root: URL
    private let prepare: @Sendable (Model) throws -> Dataset

    /// - Parameters:
    ///   - directory: The trainer stores its files in this directory's `trainer` subdirectory.
    ///   - prepare: Returns the samples for a model. A thrown error fails the task and is reported to Roost.
    public init(directory: URL, prepare: @escaping @Sendable (Model) throws -> Dataset) throws {
        root = directory.appendingPathComponent("trainer").absoluteURL
        self.prepare = prepare
        try FileManager.default.createUnsyncedFolder(root)
        try FileManager.default.createFolder(mount)
    }

    /// The directory to give `Phone` under the dataset's name. Each task sees the prepared samples in its place.
    public var mount: URL { root.appendingPathComponent("mount") }

    /// The program to give `Phone` instead of `Program.training`.
    public var program: Program {
        var program = Program(name: Program.training.name, digest: Program.training.digest) { context in
            try stage(context)
            try Program.training.body(context)
        }
        program.purposes = Program.training.purposes
        return program
    }

    /// The model of the last task that fitted the samples, or of the last `downloadModel(with:)`, if there is one.
    public var model: Model? { try? Model(contentsOf: modelFile) }

    /// Downloads the newest version of the invitation's model, and returns `model`.
    public func downloadModel(with phone: Phone) async throws -> Model? {
        try await phone.downloadFeed(to: modelFile)
        return model
    }

    /// Deletes everything that was derived from the samples. Call it when the user deletes one.
    public func clearCache() throws { try FileManager.default.removeIfPresent(cache) }

    /// Deletes the cache and the model.
    public func removeAll() throws {
        try clearCache()
        try FileManager.default.removeIfPresent(modelFile)
    }

    private var cache: URL { root.appendingPathComponent("cache") }
    private var modelFile: URL { root.appendingPathComponent("model") }

    private func stage(_ context: Program.Context) throws {
        let manager = FileManager.default
        let inputs = ["model", "private_model"].map { context.inputs.appendingPathComponent($0) }
        guard let file = inputs.first(where: { manager.fileExists(atPath: $0.path) }) else { return }
        let model = try Model(contentsOf: file)
        let links = manager.files(in: context.data)
        guard let link = links.first(where: { (try? manager.destinationOfSymbolicLink(atPath: $0.path)) == mount.path })
        else { return }
        // The cache is created first, so that deleting a sample from now on leaves this task without one.
        try manager.createFolder(cache)
        try manager.createSymbolicLink(at: context.root.appendingPathComponent("cache"), withDestinationURL: cache)
        try manager.removeItem(atPath: link.path)
        try prepare(model).write(to: link)
        try Data(contentsOf: file, options: .mappedIfSafe).writeDurably(to: modelFile)
    }
}
