import Foundation

extension Phone {
    /// Asks whether more tasks may follow for a name, such as that of the invitation's model.
    ///
    /// - Returns: `nil` if the bridge is unreachable or does not know.
    public func isActive(_ name: String) async -> Bool? {
        struct Activity: Decodable { let active: Bool? }
        guard let bridge = enrollment?.bridge else { return nil }
        return try? Activity(payload: await bridge.send("POST", "activity/\(name)")).active
    }

    /// Downloads the current version of the file that the invitation offers outside tasks.
    ///
    /// - Returns: `false` if the phone is not paired, or its invitation offers no file.
    @discardableResult
    public func downloadFeed(to destination: URL) async throws -> Bool {
        guard let bridge = enrollment?.bridge else { return false }
        do {
            var entry = try [String: JSON](payload: await bridge.send("POST", "feed", timeout: 300))
            entry["name"] = .string("feed")
            let file = try PhoneTask.File(payload: JSONEncoder().encode(entry))
            let current = try? Data(contentsOf: destination, options: .mappedIfSafe)
            if current.map(Crypto.sha256)?.hex != file.digest {
                try await bridge.fetch(file, reusing: store).writeDurably(to: destination)
            }
            return true
        } catch Bridge.RequestError.refused(404...405, _, _) {
            return false
        } catch Bridge.RequestError.refused(_, _, let detail), Bridge.RequestError.unreachable(let detail, _) {
            throw PhoneError.unreachable(bridge.address, detail: detail)
        }
    }
}
