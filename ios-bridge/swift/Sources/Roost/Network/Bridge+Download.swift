import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

extension Bridge {
    /// Receives the number of bytes that remain to be downloaded.
    typealias DownloadProgress = @Sendable (Int) -> Void

    /// The size of a range request, and therefore the most that an interruption wastes.
    static let chunkSize = 1 << 20

    /// Downloads and verifies a file. With a store, it resumes, and its stable part is downloaded only once.
    func fetch(
        _ file: PhoneTask.File, reusing store: Store? = nil, progress: DownloadProgress = { _ in }
    ) async throws -> Data {
        if let store, let assembled = try await assemble(file, in: store, progress: progress) { return assembled }
        return try await download(file.digest, size: file.size, in: store, progress: progress)
    }

    /// Downloads and verifies a file or one of its parts.
    func download(_ digest: String, size: Int, in store: Store?, progress: DownloadProgress) async throws -> Data {
        let bytes: Data
        var isResumed = false
        if size > Self.chunkSize, let partial = store?.partialFile(digest) {
            isResumed = FileManager.default.size(ofRegularFile: partial) ?? 0 > 0
            bytes = try await resume(digest, size: size, in: partial, progress: progress)
            try? FileManager.default.removeItem(at: partial)
        } else {
            progress(size)
            bytes = try await send("GET", "images/\(digest)")
        }
        if bytes.count == size, Crypto.sha256(bytes).hex == digest { return bytes }
        if isResumed { throw RequestError.unreachable("the stored part of the download was damaged") }
        throw RequestError.refused(status: 200, name: "malformed", reason: "the download does not match \(digest)")
    }

    /// Completes a partial file, and returns its contents. Concurrent calls write the same bytes at the same offsets.
    private func resume(_ digest: String, size: Int, in partial: URL, progress: DownloadProgress) async throws -> Data {
        try FileManager.default.createFolder(partial.deletingLastPathComponent())
        let descriptor = open(partial.path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO) }
        let handle = FileHandle(fileDescriptor: descriptor, closeOnDealloc: true)
        var offset = Int(try handle.seekToEnd())
        while offset < size {
            progress(size - offset)
            var request = makeRequest("GET", "images/\(digest)")
            request.cachePolicy = .reloadIgnoringLocalCacheData
            request.setValue("bytes=\(offset)-\(min(offset + Self.chunkSize, size) - 1)", forHTTPHeaderField: "Range")
            let reply = try await Self.send(request, by: transport)
            if reply.status == 200, reply.body.count == size { return reply.body }  // a proxy ignored the range
            guard reply.status == 206, !reply.body.isEmpty else {
                throw RequestError.unreachable("unexpected reply to a range request (HTTP \(reply.status))")
            }
            try handle.write(contentsOf: reply.body)
            offset += reply.body.count
        }
        try handle.seek(toOffset: 0)
        return try handle.readToEnd() ?? Data()
    }
}
