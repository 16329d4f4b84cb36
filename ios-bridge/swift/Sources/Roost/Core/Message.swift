/// A message from the phone to its bridge.
enum Message: Encodable, Sendable {
    case state(State)
    case report(Report)
    case asleep(connectionID: String)
    case answer(CommitteeResponse)

    /// The last level of its topic.
    var topic: String {
        switch self {
        case .state: "state"
        case .report: "report"
        case .asleep: "asleep"
        case .answer: "answer"
        }
    }

    private enum CodingKeys: String, CodingKey {
        case version = "v"
        case connectionID = "connection_id"
    }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(1, forKey: .version)
        switch self {
        case .state(let state): try state.encode(to: encoder)
        case .report(let report): try report.encode(to: encoder)
        case .asleep(let id): try container.encode(id, forKey: .connectionID)
        case .answer(let answer): try answer.encode(to: encoder)
        }
    }
}

/// The complete state that an awake phone reports to the bridge.
struct State: Encodable, Sendable {
    struct Resources: Encodable, Sendable {
        let cpus: Int
        let memoryMB: Int
        let arch: String

        enum CodingKeys: String, CodingKey {
            case cpus, arch
            case memoryMB = "memory_mb"
        }
    }

    let bootID: String
    let app: String
    var resources: Resources?
    var deviceModel: String?
    var os: String?
    var mounts: [String] = []
    var builtInImages: [String]?
    var keys: PublicKeys?
    var connectionID: String?
    var reading = Reading()
    var orderID: String?
    var holding: Attempt?

    enum CodingKeys: String, CodingKey {
        case app, resources, os, mounts, keys, reading, holding
        case deviceModel = "device_model"
        case builtInImages = "built_in_images"
        case bootID = "boot_id"
        case connectionID = "connection_id"
        case orderID = "order_id"
    }
}

/// A status update for a task attempt.
struct Report: Encodable, Sendable {
    enum Update: Sendable {
        case running
        case progress(JSON)
        case paused(reason: String)
        case completed(Outcome)
    }

    let attempt: Attempt
    let update: Update

    private enum CodingKeys: CodingKey {
        case status, progress, pause
    }

    func encode(to encoder: any Encoder) throws {
        try attempt.encode(to: encoder)
        var container = encoder.container(keyedBy: CodingKeys.self)
        switch update {
        case .running:
            try container.encode("running", forKey: .status)
        case .progress(let progress):
            try container.encode("progress", forKey: .status)
            try container.encode(progress, forKey: .progress)
        case .paused(let reason):
            try container.encode("paused", forKey: .status)
            try container.encode(reason, forKey: .pause)
        case .completed(let outcome):
            try container.encode(outcome.reason == nil ? "succeeded" : "failed", forKey: .status)
            try outcome.encode(to: encoder)
        }
    }
}

/// The result of an attempt. A `nil` reason means success.
struct Outcome: Codable, Sendable {
    var reason: Failure.Reason?
    var message: String?
    var exitCode: Int?
    var errorTail: String?
    var usage: JSON?
    /// The explanation of a secure sum's failure. It is only for the phone's user, so it has no coding key (SUM-044).
    var withheldExplanation: String?

    enum CodingKeys: String, CodingKey {
        case reason, message, usage
        case exitCode = "exit_code"
        case errorTail = "stderr_tail"
    }
}

extension Outcome {
    /// Why the attempt failed, for the phone's user; `nil` on success.
    var explanation: String? {
        guard let reason else { return nil }
        let lastErrorLine = reason == .exitCode ? errorTail?.split(separator: "\n").last.map(String.init) : nil
        return withheldExplanation ?? lastErrorLine ?? message
    }

    /// The outcome without the details that a secure sum's task must not report (SUM-044).
    var withoutDetails: Outcome {
        guard let reason else { return Outcome(exitCode: 0) }
        let notice = "details withheld, because the task's results may leave this phone only in a secure sum"
        return Outcome(reason: reason, message: notice, withheldExplanation: explanation)
    }

    init(_ error: any Error) {
        let failure = error as? Failure ?? Failure(.internal, "\(error)")
        // The bridge rejects longer messages, and would then never learn that the attempt finished.
        self.init(reason: failure.reason, message: String(failure.message.unicodeScalars.prefix(4000)))
    }
}

/// A task failure, with a reason code from the task protocol.
struct Failure: Error {
    enum Reason: String, Codable, Sendable {
        case exitCode = "exit_code"
        case trap
        case timeLimit = "time_limit"
        case memoryLimit = "memory_limit"
        case stdoutLimit = "stdout_limit"
        case outputLimit = "output_limit"
        case outputMissing = "output_missing"
        case outputTooLarge = "output_too_large"
        case outputRefused = "output_refused"
        case imageRefused = "image_refused"
        case inputUnavailable = "input_unavailable"
        case mountUnknown = "mount_unknown"
        case dataRefused = "data_refused"
        case `internal`
    }

    let reason: Reason
    let message: String

    init(_ reason: Reason, _ message: String) {
        self.reason = reason
        self.message = message
    }
}
