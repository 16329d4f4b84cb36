import Foundation
import Roost

extension Phone.Status {
    /// The running program's progress, from 0 to 1.
    public var fractionCompleted: Double {
        let (done, all) = (progress?["epoch"] ?? progress?["step"], progress?["epochs"] ?? progress?["steps"])
        guard let done = done?.number, let all = all?.number, all > 0 else {
            return phase == .sending || phase == .sent ? 1 : 0
        }
        guard let batch = progress?["batch"]?.number, let batches = progress?["batches"]?.number, batches > 0 else {
            return done / all
        }
        return (done - 1 + batch / batches) / all
    }

    public var summary: (headline: String, detail: String) {
        switch phase {
        case .unpaired:
            return ("No invitation", "Scan the code that “roost phone invite” shows, or paste its link here.")
        case .removed: return ("Access revoked", "This iPhone was removed. It needs a new invitation.")
        case .asleep: return ("Paused", "Nothing runs and nothing is sent. Tap Start to resume.")
        case .replaced: return ("Paused", "Another app connected with this device name.")
        case .connecting: return ("Connecting", "Looking for Roost on your network.")
        case .unreachable: return ("Cannot reach Roost", "Retrying. Finished results will be sent later.")
        case .waiting:
            if let last = history.first, last.failure != nil { return ("The last task failed", last.summary) }
            return ("Waiting for a round", "No tasks right now. iOS may also run tasks while charging.")
        case .resting("not_charging"):
            return ("Waiting for power", "Training starts when your iPhone is charging or above 50%.")
        case .resting("metered"): return ("Waiting for Wi-Fi", "Training starts on Wi-Fi without Low Data Mode.")
        case .resting("heat"): return ("On hold", "Training resumes when your iPhone cools down.")
        case .resting("low_power"): return ("On hold", "Training resumes when Low Power Mode is off.")
        case .resting("low_battery"): return ("On hold", "The battery is low. Training resumes at 25%.")
        case .resting: return ("On hold", "Roost paused this iPhone. Training resumes automatically.")
        case .fetching:
            let size = bytesLeft.map { ByteCountFormatter.string(fromByteCount: Int64($0), countStyle: .file) }
            return ("Preparing", size.map { "Downloading the model: \($0) left." } ?? "Downloading the model.")
        case .working: return ("Training", progress?["epoch"]?.number.map { String(format: "Epoch %.0f", $0) } ?? "")
        case .sending: return ("Sending the update", isConnected ? "" : "It is saved until Roost is reachable.")
        case .sent: return ("Sent", "Thank you.")
        case .failed(let reason):
            let record = history.first { $0.taskID == taskID && $0.failure == reason }
            return ("Task failed", record?.summary ?? failureDescription(for: reason))
        }
    }
}

extension Phone.Record {
    public var summary: String {
        if let failure { return failureDescription(for: failure) + (explanation.map { ": \($0)" } ?? "") }
        let size = ByteCountFormatter.string(fromByteCount: Int64(byteCount), countStyle: .file)
        return isMasked ? "Sent \(size) masked for secure aggregation" : "Sent \(size)"
    }
}

private func failureDescription(for failure: String) -> String {
    switch failure {
    case "exit_code": return "The program stopped with an error"
    case "time_limit": return "The task timed out"
    case "memory_limit": return "The task ran out of memory"
    case "image_refused": return "The program is not in this app"
    case "input_unavailable": return "The model could not be downloaded"
    case "mount_unknown": return "The requested dataset is not on this iPhone"
    case "data_refused": return "The request failed a secure aggregation privacy check"
    default: return "Something went wrong"
    }
}
