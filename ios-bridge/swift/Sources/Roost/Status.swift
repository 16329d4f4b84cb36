import Foundation

extension Phone {
    /// A snapshot of the phone's state, for display.
    public struct Status: Equatable, Sendable {
        public var phase = Phase.unpaired
        /// The phone's device name; `nil` until it is paired.
        public var device: String?
        public var isConnected = false
        public var taskID: String?
        /// The last JSON line printed by the running program.
        public var progress: JSON?
        /// The number of bytes that remain to be downloaded; `nil` unless the phase is `fetching`.
        public var bytesLeft: Int?
        public var reading = Reading()
        /// The results of the last 100 tasks, newest first.
        public var history: [Record] = []

        public init() {}
    }

    public enum Phase: Equatable, Sendable {
        case unpaired
        /// The phone was revoked and has deleted its enrollment.
        case removed
        case asleep
        /// Another connection with this phone's identity took over the session. The phone sleeps until it is started
        /// again.
        case replaced
        case connecting
        /// The bridge is not responding. The phone keeps retrying.
        case unreachable
        case waiting
        /// Work is paused: `heat`, `low_power`, `low_battery`, `metered`, `not_charging`, or a reason from the bridge.
        case resting(reason: String)
        case fetching
        case working
        case sending
        case sent
        /// The task failed, with a reason code from the task protocol such as `image_refused`.
        case failed(reason: String)
    }

    /// A history entry: the data that one task sent from the phone.
    public struct Record: Codable, Equatable, Identifiable, Sendable {
        public let taskID: String
        public let attempt: Int
        public let date: Date
        /// The total size of the outputs that the bridge accepted.
        public let byteCount: Int
        /// Whether the outputs were masked for a secure sum.
        public let isMasked: Bool
        /// The failure's reason code, or `nil` on success.
        public let failure: String?
        /// Why the task failed, in English; `nil` on success, and in entries from Roost 0.4.0 or earlier.
        public let explanation: String?

        public var id: String { "\(taskID)#\(attempt)" }
    }
}

extension Phone.Phase {
    /// Derives the phase of an awake phone.
    init(_ machine: PhoneStateMachine, isUnreachable: Bool, hasStarted: Bool) {
        switch machine.job?.stage {
        case .working?:
            self = hasStarted ? .working : .fetching
        case .uploading?:
            self = .sending
        case .completed(let outcome)?:
            self = outcome.reason.map { .failed(reason: $0.rawValue) } ?? .sent
        case .paused?, nil:
            let verdict = machine.verdict
            if !machine.isSynchronized {
                self = isUnreachable ? .unreachable : .connecting
            } else if verdict.readiness == .paused || verdict.readiness == .standby {
                self = .resting(reason: verdict.reason)
            } else {
                self = machine.pause.map { .resting(reason: $0) } ?? .waiting
            }
        }
    }
}
