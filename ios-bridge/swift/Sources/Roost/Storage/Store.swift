import Foundation

/// The bridge address, credentials and keys that pairing establishes.
struct Enrollment: Codable, Sendable {
    let address: URL
    let credentials: Credentials
    var keys: Keys

    var bridge: Bridge { Bridge(address: address, credentials: credentials) }
}

/// The phone's persistent state, in the `phone` subdirectory of its directory.
///
/// | Path | Contents | Deleted when |
/// | --- | --- | --- |
/// | `secret/membership` | bridge address, password, keys | the phone leaves or is revoked (as is everything else) |
/// | `history.json` | the data each task sent | an entry has 100 newer ones |
/// | `files/` | inputs and partial downloads, by digest | another task starts |
/// | `finished/` | an attempt's outcome and outputs | the bridge no longer requests it, or it expires |
/// | `sums/` | what was accepted, masked, signed and unmasked | the keys from that period are deleted |
/// | `work/` | a run's directories | the run ends |
final class Store: Sendable {
    private struct Finished: Codable {
        let outcome: Outcome
        let deadline: Date
    }

    private let root: URL
    private let secret: SecretStore
    private let lockDescriptor: Int32
    private let commitLock = NSLock()
    private var manager: FileManager { .default }

    init(directory: URL) throws {
        let root = directory.appendingPathComponent("phone").absoluteURL
        // A restored backup would lack the record of what was signed and masked since then (SUM-053).
        try FileManager.default.createUnsyncedFolder(root)
        let descriptor = open(root.path, O_RDONLY | O_CLOEXEC)
        guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
            close(descriptor)
            throw PhoneError.directoryInUse(directory)
        }
        self.root = root
        secret = SecretStore(file: root.appendingPathComponent("secret/membership"))
        lockDescriptor = descriptor
        try? manager.removeItem(at: path("work"))
    }

    deinit {
        close(lockDescriptor)
    }

    // MARK: Enrollment and history

    func enrollment() throws -> Enrollment? {
        guard let bytes = try secret.read() else { return nil }
        guard let enrollment = try? Enrollment(payload: bytes) else { throw PhoneError.damaged(root) }
        return enrollment
    }

    func save(_ enrollment: Enrollment) throws {
        try secret.write(JSONEncoder().encode(enrollment))
    }

    /// Deletes all state. The keys go first, because the rest is harmless without them.
    func removeAll() throws {
        try secret.delete()
        for file in manager.files(in: root) { try manager.removeItem(at: file) }
    }

    func history() -> [Phone.Record] {
        (try? [Phone.Record](payload: Data(contentsOf: path("history.json")))) ?? []
    }

    func save(_ history: [Phone.Record]) throws {
        try JSONEncoder().encode(history).writeDurably(to: path("history.json"))
    }

    // MARK: Tasks

    func file(_ digest: String) -> URL { path("files/\(digest)") }

    func removeFiles(except digests: [String]) {
        remove(in: "files") { !digests.contains($0.deletingPathExtension().lastPathComponent) }
    }

    func partialFile(_ digest: String) -> URL { file(digest).appendingPathExtension("partial") }

    func makeWorkFolder() -> URL { path("work/\(UUID().uuidString)") }

    func save(_ outcome: Outcome, outputs: [String: Data], of attempt: Attempt, until deadline: Date) throws {
        for (name, bytes) in outputs {
            try bytes.writeDurably(to: folder(of: attempt).appendingPathComponent("out/\(name)"))
        }
        try JSONEncoder().encode(Finished(outcome: outcome, deadline: deadline))
            .writeDurably(to: folder(of: attempt).appendingPathComponent("outcome.json"))
    }

    func outcome(of attempt: Attempt) -> Outcome? { finished(in: folder(of: attempt))?.outcome }

    func output(named name: String, of attempt: Attempt) throws -> Data {
        try Data(contentsOf: folder(of: attempt).appendingPathComponent("out/\(name)"))
    }

    func remove(_ attempt: Attempt) {
        try? manager.removeItem(at: folder(of: attempt))
    }

    /// Removes expired and partially written results. Call it only while no program is running.
    func removeFinished(expiredAt now: Date) {
        remove(in: "finished") { (finished(in: $0)?.deadline ?? now) <= now }
    }

    // MARK: Secure sums

    /// Durably binds `subject` to `value`. Returns false if it is already bound to a different value.
    func commit(_ subject: String, to value: Data) throws -> Bool {
        try commitLock.withLock {
            if let before = try commitment(subject) { return before == value }
            try value.writeDurably(to: path("sums", hashing: subject))
            return true
        }
    }

    func commitment(_ subject: String) throws -> Data? { try Data.ifPresent(at: path("sums", hashing: subject)) }

    func removeCommitments(before date: Date) {
        remove(in: "sums") { file in
            let written = (try? manager.attributesOfItem(atPath: file.path))?[.modificationDate] as? Date
            return (written ?? date) < date
        }
    }

    private func path(_ name: String) -> URL { root.appendingPathComponent(name) }

    private func path(_ folder: String, hashing name: String) -> URL {
        path("\(folder)/\(Crypto.sha256(Data(name.utf8)).hex)")
    }

    private func folder(of attempt: Attempt) -> URL { path("finished", hashing: "\(attempt.taskID)#\(attempt.number)") }

    private func finished(in folder: URL) -> Finished? {
        try? Finished(payload: Data(contentsOf: folder.appendingPathComponent("outcome.json")))
    }

    private func remove(in folder: String, where isDone: (URL) -> Bool) {
        for file in manager.files(in: path(folder)) where isDone(file) { try? manager.removeItem(at: file) }
    }
}
