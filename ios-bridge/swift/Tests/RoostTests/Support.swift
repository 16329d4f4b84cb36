import Foundation
import XCTest

@testable import Roost

let repository = (0..<5).reduce(URL(fileURLWithPath: #filePath)) { folder, _ in folder.deletingLastPathComponent() }

func vectors(_ name: String) throws -> JSON {
    try JSON(payload: Data(contentsOf: repository.appendingPathComponent("specs/vectors/\(name)")))
}

extension JSON {
    init(_ value: some Encodable) throws {
        try self.init(payload: JSONEncoder().encode(value))
    }

    var bytes: Data { get throws { try JSONEncoder().encode(self) } }

    func read<Value: Decodable>(_ name: String) throws -> Value {
        try Value(payload: (self[name] ?? .null).bytes)
    }

    func text(_ name: String) -> String {
        if case .string(let text)? = self[name] { text } else { "" }
    }

    /// A list of cases, of which there are some.
    func cases(_ name: String) throws -> [JSON] {
        let cases: [JSON] = try read(name)
        XCTAssertFalse(cases.isEmpty, name)
        return cases
    }
}

/// A value that closures on other threads change.
final class Shared<Value>: @unchecked Sendable {
    private let lock = NSLock()
    private var stored: Value

    init(_ value: Value) { stored = value }

    var value: Value { lock.withLock { stored } }

    func change<Result>(_ body: (inout Value) -> Result) -> Result { lock.withLock { body(&stored) } }
}

extension XCTestCase {
    func makeFolder() throws -> URL {
        let folder = FileManager.default.temporaryDirectory.appendingPathComponent("roost-\(UUID().uuidString)")
        try FileManager.default.createFolder(folder)
        addTeardownBlock { try? FileManager.default.removeItem(at: folder) }
        return folder
    }
}

/// What a call throws; `nil` if it returns.
func thrown<Kind: Error>(_ kind: Kind.Type, by body: () async throws -> Any) async -> Kind? {
    do {
        _ = try await body()
        return nil
    } catch {
        XCTAssertTrue(error is Kind, "\(error)")
        return error as? Kind
    }
}
