import Foundation

/// Two downloads that make up a file: a stable part, which later files repeat, and the rest (PHONE-090).
struct FileParts: Decodable, Sendable {
    private struct Stable: Decodable {
        let sha256: String
        let ranges: [[UInt32]]
    }

    let stable: String
    let rest: String
    /// The positions of the stable bytes in the file, in the stable part's order.
    private let ranges: [Range<Int>]

    var stableSize: Int { ranges.reduce(0) { $0 + $1.count } }

    init(from decoder: any Decoder) throws {
        let fields = try FieldReader(decoder)
        let part: Stable = try fields.required("stable") {
            $0.sha256.isDigest && $0.ranges.allSatisfy { $0.count == 2 }
        }
        (stable, ranges) = (part.sha256, part.ranges.map { Int($0[0])..<Int($0[0]) + Int($0[1]) })
        rest = try fields.required("rest", where: \.isDigest)
    }

    /// Interleaves the two parts. The caller verifies the result.
    func join(stable: Data, rest: Data) -> Data {
        var (stable, rest, file) = (stable, rest, Data(capacity: stable.count + rest.count))
        func take(_ count: Int, from part: inout Data) -> Data {
            defer { part = part.dropFirst(count) }
            return part.prefix(count)
        }
        let pieces = ranges.map { (offset: $0.lowerBound, bytes: take($0.count, from: &stable)) }
        for piece in pieces.sorted(by: { $0.offset < $1.offset }) {
            file += take(max(0, piece.offset - file.count), from: &rest)
            file += piece.bytes
        }
        file += rest
        return file
    }
}

extension Bridge {
    /// Builds a file from its parts. Returns `nil` if it has none, or they are unavailable or damaged.
    func assemble(_ file: PhoneTask.File, in store: Store, progress: DownloadProgress) async throws -> Data? {
        guard let parts = file.parts else { return nil }
        let cached = store.file(parts.stable)
        let restSize = file.size - parts.stableSize
        do {
            if FileManager.default.size(ofRegularFile: cached) == nil {
                try await download(parts.stable, size: parts.stableSize, in: store) { progress($0 + restSize) }
                    .writeDurably(to: cached)
            }
            let stable = try Data(contentsOf: cached, options: .mappedIfSafe)
            let rest = try await download(parts.rest, size: restSize, in: store, progress: progress)
            let bytes = parts.join(stable: stable, rest: rest)
            if bytes.count == file.size, Crypto.sha256(bytes).hex == file.digest { return bytes }
            try FileManager.default.removeIfPresent(cached)
        } catch RequestError.refused {}
        return nil
    }
}
