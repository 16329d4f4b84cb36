import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// The credentials with which a phone authenticates to its bridge.
struct Credentials: Codable, Sendable {
    let device: String
    let secret: String
    let topicPrefix: String

    enum CodingKeys: String, CodingKey {
        case device, secret
        case topicPrefix = "topic_prefix"
    }
}

extension Credentials {
    init(from decoder: any Decoder) throws {
        let fields = try FieldReader(decoder)
        device = try fields.required("device", where: \.isIdentifier)
        secret = try fields.required("secret")
        topicPrefix = try fields.optional("topic_prefix") ?? ""
    }
}

/// A client for the bridge's HTTP API (PHONE-040).
struct Bridge: Sendable {
    enum RequestError: Error {
        /// The bridge is unreachable or busy; the request can be retried after `retryAfter` seconds.
        case unreachable(String, retryAfter: TimeInterval = 0)
        case refused(status: Int, name: String, reason: String)
    }

    struct Reply {
        var body = Data()
        let status: Int
        var retryAfter: String?
    }

    typealias Transport = @Sendable (URLRequest) async throws -> Reply

    /// Ephemeral, so that nothing is cached on disk.
    static let session = URLSession(configuration: .ephemeral)

    static let network: Transport = { request in
        let (body, response) = try await session.data(for: request)
        let http = response as? HTTPURLResponse
        return Reply(
            body: body, status: http?.statusCode ?? 500, retryAfter: http?.value(forHTTPHeaderField: "Retry-After"))
    }

    let address: URL
    let credentials: Credentials
    var transport = network

    var socketAddress: URL {
        let plain = address.appendingPathComponent("mqtt")
        return URL(string: "ws" + plain.absoluteString.dropFirst("http".count)) ?? plain
    }

    /// Sends an invitation's token to a route that needs no credentials.
    static func post(_ invitation: Invitation, to path: String, transport: Transport = network) async throws -> Data {
        var request = URLRequest(url: invitation.address.appendingPathComponent(path))
        request.httpMethod = "POST"
        request.httpBody = try JSONEncoder().encode(["token": invitation.token])
        return try await send(request, by: transport).body
    }

    static func pair(_ invitation: Invitation, transport: @escaping Transport = network) async throws -> Bridge {
        let reply = try await post(invitation, to: "pair", transport: transport)
        guard let credentials = try? Credentials(payload: reply) else {
            throw RequestError.unreachable("the server is not a Roost bridge")
        }
        return Bridge(address: invitation.address, credentials: credentials, transport: transport)
    }

    /// Asks the bridge whether it no longer knows this phone. A closed WebSocket alone does not reveal that.
    func isRevoked() async -> Bool {
        do {
            try await send("GET", "images/" + String(repeating: "0", count: 64), timeout: 5)
        } catch RequestError.refused(_, "unknown_phone", _) {
            return true
        } catch {}
        return false
    }

    func leave() async throws {
        try await send("DELETE", "pair", timeout: 10)
    }

    func upload(_ bytes: Data, as name: String, of attempt: Attempt) async throws {
        try await send("PUT", "updates/\(attempt.taskID)/\(attempt.number)/\(name)", body: bytes)
    }

    @discardableResult
    func send(_ method: String, _ path: String, body: Data? = nil, timeout: TimeInterval = 60) async throws -> Data {
        var request = makeRequest(method, path, timeout: timeout)
        request.httpBody = body
        return try await Self.send(request, by: transport).body
    }

    func makeRequest(_ method: String, _ path: String, timeout: TimeInterval = 60) -> URLRequest {
        var request = URLRequest(url: address.appendingPathComponent(path), timeoutInterval: timeout)
        request.httpMethod = method
        let login = Data("\(credentials.device):\(credentials.secret)".utf8).base64EncodedString()
        request.setValue("Basic \(login)", forHTTPHeaderField: "Authorization")
        return request
    }

    static func send(_ request: URLRequest, by transport: Transport) async throws -> Reply {
        let reply: Reply
        do {
            reply = try await transport(request)
        } catch {
            throw RequestError.unreachable(error.localizedDescription)
        }
        if reply.status < 400 { return reply }
        let errorBody = try? ErrorBody(payload: reply.body)
        let isTransfer = ["GET", "PUT"].contains(request.httpMethod)
        let isRefusal = errorBody != nil || [413, 416].contains(reply.status)
        if reply.status >= 500 || [408, 429].contains(reply.status) || (isTransfer && !isRefusal) {
            let seconds = min(reply.retryAfter.flatMap { UInt($0) } ?? 0, 120)
            throw RequestError.unreachable("server error (HTTP \(reply.status))", retryAfter: Double(seconds))
        }
        throw RequestError.refused(
            status: reply.status, name: errorBody?.name ?? "", reason: errorBody?.reason ?? "\(reply.status)")
    }

    private struct ErrorBody: Decodable {
        let name: String
        let reason: String?
    }
}
