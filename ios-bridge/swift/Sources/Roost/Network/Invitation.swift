import Foundation

/// The link that `roost phone invite` prints and shows as a QR code.
public struct Invitation: Sendable {
    /// The bridge's address. Show it to the user, because its operator receives everything the phone uploads.
    public let address: URL
    let token: String

    /// Parses an invitation link, or throws `PhoneError.notAnInvitation`.
    public init(link: String) throws {
        guard var parts = URLComponents(string: link.trimmingCharacters(in: .whitespacesAndNewlines)),
            ["http", "https"].contains(parts.scheme), parts.host?.isEmpty == false,
            let field = parts.fragment?.split(separator: "&").first(where: { $0.hasPrefix("t=") })
        else { throw PhoneError.notAnInvitation }
        token = String(field.dropFirst(2))
        (parts.fragment, parts.query) = (nil, nil)
        guard let address = parts.url, token.utf8.count == 22 else { throw PhoneError.notAnInvitation }
        self.address = address
    }

    /// Returns the text that the operator attached, or `nil` if there is none. This does not use the invitation up.
    public func details() async throws -> String? {
        struct Reply: Decodable { let details: String? }
        do {
            return try Reply(payload: await Bridge.post(self, to: "invitation")).details
        } catch Bridge.RequestError.refused(405, _, _) {
            return nil  // a bridge before 0.3.0
        } catch let error as Bridge.RequestError {
            throw phoneError(for: error)
        }
    }

    func phoneError(for error: Bridge.RequestError) -> PhoneError {
        switch error {
        case .unreachable(let detail, _): .unreachable(address, detail: detail)
        case .refused(let status, "", _): .unreachable(address, detail: "HTTP \(status)")
        case .refused: .invitationRefused
        }
    }
}
