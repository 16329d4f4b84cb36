import Foundation
import Roost
import RoostTraining

struct AppError: LocalizedError {
    let errorDescription: String?
}

/// The example app's logic, without its views: it joins a task, collects photos, trains on them and tries the model.
@MainActor
public final class PhotoApp {
    /// Everything that the views show.
    public struct State: Sendable {
        public var status = Phone.Status()
        /// An invitation that awaits the user's decision.
        public var invitation: Invitation?
        public var task: TaskDetails?
        public var photos: [PhotoLibrary.Photo] = []
        /// Whether the user has started the app's work and not paused it.
        public var isOn = false
        /// Whether training has ended for the invitation's model, after this phone took part.
        public var hasEnded = false
        public var prediction: String?
        public var error: String?

        public init() {}

        public var summary: (headline: String, detail: String) {
            if let invitation { return ("Invitation from \(invitation.address.host ?? "Roost")", task?.summary ?? "") }
            if hasEnded { return ("Training has ended", "Thank you. This iPhone resumes if training starts again.") }
            return status.phase == .waiting && photos.isEmpty ? ("Add photos", task?.summary ?? "") : status.summary
        }
    }

    public enum Action: Sendable {
        case open(link: String)
        case accept, decline, start, pause, leave
        /// The app entered the foreground.
        case activate
        case add(Pixels, label: String)
        case delete(PhotoLibrary.Photo)
        case predict(Pixels)
        /// A selected photo could not be read.
        case skipPhoto
    }

    public nonisolated let phone: Phone
    public private(set) var state = State() { didSet { onChange(state) } }
    private var onChange: (State) -> Void = { _ in }
    private let trainer: Trainer
    private let library: PhotoLibrary
    private let taskFile, switchFile: URL

    public init(directory: URL, sensors: @escaping @Sendable () async -> Reading = { await Reading.current() }) throws {
        let library = PhotoLibrary(folder: directory.appendingPathComponent("photos"))
        self.library = library
        trainer = try Trainer(directory: directory) { try library.dataset(for: $0) }
        taskFile = directory.appendingPathComponent("task.json")
        switchFile = directory.appendingPathComponent("on")
        var state = State()
        state.task = try? JSONDecoder.snakeCase.decode(TaskDetails.self, from: Data(contentsOf: taskFile))
        (state.photos, state.isOn) = (library.photos, FileManager.default.fileExists(atPath: switchFile.path))
        phone = try Phone(
            directory: directory, app: "Roost example 2", programs: [trainer.program],
            mounts: Self.mounts(for: state, trainer), sensors: sensors)
        self.state = state
    }

    /// Reports the state and each change to it, until the calling task is cancelled.
    public func observe(_ onChange: @escaping (State) -> Void) async {
        self.onChange = onChange
        var endCheck: Task<Void, Never>?
        defer { endCheck?.cancel() }
        for await status in await phone.statuses() {
            // An experiment's tasks are named experiment:round:device. A single round may be followed by another.
            let tookPart = status.history.first?.taskID.split(separator: ":").count ?? 0 > 2
            if tookPart, status.isConnected, status.taskID == nil {
                endCheck = endCheck ?? Task { await followTrainingEnd() }
            } else {
                endCheck?.cancel()
                (endCheck, state.hasEnded) = (nil, false)
            }
            state.status = status
        }
    }

    /// Updates `state.hasEnded` at intervals that grow to a minute, until the calling task is cancelled.
    private func followTrainingEnd() async {
        var seconds = 1.0
        while (try? await Task.sleep(nanoseconds: UInt64(seconds * 1e9))) != nil, let model = state.task?.model {
            if let isActive = await phone.isActive(model), !Task.isCancelled { state.hasEnded = !isActive }
            seconds = min(1.5 * seconds, 60)
        }
    }

    /// Performs an action. A failure appears as `state.error`.
    public func send(_ action: Action) async {
        state.error = nil
        do {
            try await perform(action)
            state.photos = library.photos
            try await phone.setMounts(Self.mounts(for: state, trainer))
        } catch {
            state.error = error.localizedDescription
        }
    }

    /// The phone offers no dataset until it has photos, so that experiments leave it out.
    private static func mounts(for state: State, _ trainer: Trainer) -> [String: URL] {
        state.photos.isEmpty ? [:] : [state.task?.dataset ?? "train": trainer.mount]
    }

    private func perform(_ action: Action) async throws {
        switch action {
        case .open(let link):
            try await review(Invitation(link: link))
        case .accept:
            guard let invitation = state.invitation else { return }
            try await phone.pair(with: invitation)
            try deleteData()  // A revoked phone's photos were meant for another task.
            state.invitation = nil
            try await perform(.start)
        case .decline:
            (state.invitation, state.task) = (nil, nil)
        case .start:
            try Data().writeDurably(to: switchFile)
            state.isOn = true
            await phone.start()
        case .activate:
            if state.isOn { await phone.start() }
        case .pause:
            try FileManager.default.removeIfPresent(switchFile)
            state.isOn = false
            await phone.sleep()
        case .leave:
            try await perform(.pause)
            try deleteData()
            if try await !phone.leave() {
                state.error = "Cannot reach Roost. It will list this iPhone until an operator revokes it."
            }
        case .add(let pixels, let label):
            try library.add(pixels, label: label)
        case .delete(let photo):
            try library.delete(photo)
            try trainer.clearCache()
        case .predict(let pixels):
            try await predict(pixels)
        case .skipPhoto:
            state.error = "A photo could not be read, and was skipped."
        }
    }

    private func review(_ invitation: Invitation) async throws {
        guard await phone.status.device == nil else { throw PhoneError.alreadyPaired }
        let details = Data((try await invitation.details() ?? "").utf8)
        let task = try? JSONDecoder.snakeCase.decode(TaskDetails.self, from: details)
        guard task?.kind == "image", task?.labels != nil else {
            throw AppError(
                errorDescription: "This app trains image classifiers. Ask for an invitation with such a --model.")
        }
        try details.writeDurably(to: taskFile)
        (state.invitation, state.task) = (invitation, task)
    }

    private func predict(_ pixels: Pixels) async throws {
        state.prediction = nil
        guard let model = (try? await trainer.downloadModel(with: phone)) ?? trainer.model else {
            throw AppError(errorDescription: "The model has not been downloaded yet. Connect to Roost and try again.")
        }
        let result = try await model.predict(pixels)
        state.prediction = zip(result.labels, result.probabilities).prefix(3)
            .map { $0 + String(format: " %.0f%%", $1 * 100) }.joined(separator: ", ")
    }

    private func deleteData() throws {
        try FileManager.default.removeIfPresent(library.folder)
        try trainer.removeAll()
        (state.photos, state.prediction) = ([], nil)
    }
}
