import Foundation

/// The task that an invitation describes (PHONE-068).
public struct TaskDetails: Decodable, Equatable, Sendable {
    public let organizer, purpose, kind, dataset, model: String?
    public let labels: [String]?
    public let downloadBytes: Int64?

    /// Who asks, why, for which labels, and how much will be downloaded.
    public var summary: String {
        let size = downloadBytes.map { ByteCountFormatter.string(fromByteCount: $0, countStyle: .file) }
        let request = "\(organizer ?? "The organizer") asks for photos of: \((labels ?? []).joined(separator: ", "))."
        return [request, purpose, size.map { "The first round downloads \($0)." }].compactMap { $0 }
            .joined(separator: " ")
    }
}
