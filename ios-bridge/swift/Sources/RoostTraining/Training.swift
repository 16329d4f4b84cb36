import CRoostTraining
import Foundation
import Roost

extension Program {
    /// Roost's training guest, compiled from its own C. It gives the bytes that its WebAssembly gives on a proplet.
    public static let training = Program(
        name: "the training guest", digest: String(cString: roost_training_digest()), main: roost_training_main)
}

/// Samples with their classes, as the training guest reads them.
public struct Dataset: Sendable {
    /// Samples that no model can learn from.
    public struct Invalid: LocalizedError, Equatable {
        public let errorDescription: String?
    }

    private let samples: [[Float]]
    private let labels: [Int]

    /// - Parameters:
    ///   - samples: Each has as many numbers as the model has inputs.
    ///   - labels: The class of each sample, from 0.
    public init(samples: [[Float]], labels: [Int]) throws {
        guard let width = samples.first?.count, width > 0, samples.count == labels.count else {
            throw Invalid(
                errorDescription:
                    "There are \(samples.count) samples and \(labels.count) labels. Give a label for each, and one sample at least."
            )
        }
        if let index = samples.firstIndex(where: { $0.count != width || !$0.allSatisfy(\.isFinite) }) {
            throw Invalid(errorDescription: "Sample \(index) does not have \(width) finite numbers, as each must.")
        }
        if let index = labels.firstIndex(where: { $0 < 0 }) {
            throw Invalid(errorDescription: "Label \(index) is negative. Number the classes from 0.")
        }
        self.samples = samples
        self.labels = labels
    }

    /// Writes `x.npy` and `y.npy` into a folder, which can then be a mount.
    public func write(to folder: URL) throws {
        let (x, y) = (folder.appendingPathComponent("x.npy"), folder.appendingPathComponent("y.npy"))
        // If the app ends in between, labels are missing, and never those of other samples.
        if FileManager.default.fileExists(atPath: y.path) { try FileManager.default.removeItem(at: y) }
        let numbers = Data(littleEndian: samples.joined().map(\.bitPattern))
        try (header(type: "<f4", shape: "\(samples.count), \(samples[0].count)") + numbers).writeDurably(to: x)
        try (header(type: "<i8", shape: "\(labels.count),") + Data(littleEndian: labels.map { Int64($0) }))
            .writeDurably(to: y)
    }

    private func header(type: String, shape: String) -> Data {
        let fields = "{'descr': '\(type)', 'fortran_order': False, 'shape': (\(shape)), }"
        let text = fields.padding(toLength: 117, withPad: " ", startingAt: 0) + "\n"
        return Data([0x93] + Array("NUMPY".utf8) + [1, 0, 118, 0]) + Data(text.utf8)
    }
}
