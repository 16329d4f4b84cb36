import Foundation

/// An error from a `Phone` operation. `localizedDescription` is suitable for showing to the user.
public enum PhoneError: LocalizedError, Equatable, Sendable {
    case notAnInvitation
    case invitationRefused
    case unreachable(URL, detail: String)
    case alreadyPaired
    case invalidMountName(String)
    case directoryInUse(URL)
    case damaged(URL)

    public var errorDescription: String? {
        switch self {
        case .notAnInvitation:
            return "This is not an invitation link. Use the full link from “roost phone invite”, including #t=…"
        case .invitationRefused:
            return "This invitation has already been used or has expired. Ask for a new one."
        case .unreachable(let address, let detail):
            return "Cannot reach Roost at \(address.absoluteString). Is this device on the same network? (\(detail))"
        case .alreadyPaired:
            return "This device is already paired. Leave first, then use the invitation."
        case .invalidMountName(let name):
            return "“\(name)” is not a valid dataset name. Use up to 64 letters, digits, dots, hyphens and underscores."
        case .directoryInUse(let directory):
            return
                "Another phone uses \(directory.path). Create one Phone for the whole app, or give each its own directory."
        case .damaged(let folder):
            return "The enrollment in \(folder.path) cannot be read. Delete that folder and ask for a new invitation."
        }
    }
}
