import Foundation
import XCTest

@testable import Roost

/// Downloads over a failing link.
final class DownloadTests: XCTestCase {
    private let content = Data(repeating: 7, count: 1 << 20) + Data(count: 1 << 20) + [1, 2, 3]
    private let offsets = Shared<[Int]>([])

    private var file: PhoneTask.File {
        get throws {
            let json = #"{"name":"f","sha256":"\#(Crypto.sha256(content).hex)","size":\#(content.count)}"#
            return try PhoneTask.File(payload: Data(json.utf8))
        }
    }

    /// A bridge that serves ranges, except that a proxy may answer the second request.
    private func makeBridge(secondReply: Bridge.Reply? = nil) -> Bridge {
        let credentials = Credentials(device: "phone", secret: "s", topicPrefix: "")
        return Bridge(address: URL(string: "http://bridge.test")!, credentials: credentials) { [content, offsets] in
            let range = $0.value(forHTTPHeaderField: "Range")!.split { !$0.isNumber }.map { Int($0)! }
            offsets.change { $0.append(range[0]) }
            if let secondReply, offsets.value.count == 2 { return secondReply }
            return Bridge.Reply(body: content[range[0]...range[1]], status: 206)
        }
    }

    func testDownloadResumesAfterARestartAndReportsWhatIsLeft() async throws {
        let (folder, file, left) = (try makeFolder(), try file, Shared<[Int]>([]))
        let bridge = makeBridge(secondReply: Bridge.Reply(status: 429, retryAfter: "7"))
        let error = await thrown(Bridge.RequestError.self) {
            try await bridge.fetch(file, reusing: Store(directory: folder))
        }
        guard case .unreachable(_, retryAfter: 7)? = error else { return XCTFail("\(error as Any)") }
        let store = try Store(directory: folder)
        store.removeFiles(except: [file.digest])
        let bytes = try await bridge.fetch(file, reusing: store) { count in left.change { $0.append(count) } }
        XCTAssertEqual(bytes, content)
        XCTAssertEqual(offsets.value, [0, 1 << 20, 1 << 20, 2 << 20])
        XCTAssertEqual(left.value, [1 << 20 + 3, 3])
        XCTAssertNil(FileManager.default.size(ofRegularFile: store.partialFile(file.digest)))
    }

    /// The recording is a download that Roost 0.4.0 began and that a network error ended after 100 bytes.
    func testRecordedPartialFileIsResumed() async throws {
        let folder = try makeFolder().appendingPathComponent("copy")
        let recorded = repository.appendingPathComponent("tests/upgrade/swift/state-2")
        try FileManager.default.copyItem(at: recorded, to: folder)
        let store = try Store(directory: folder)
        store.removeFiles(except: [try file.digest])
        let bytes = try await makeBridge().fetch(file, reusing: store)
        XCTAssertEqual(bytes, content)
        XCTAssertEqual(offsets.value, [100, 1 << 20 + 100])
    }

    func testDamagedPartialFileIsDownloadedAgain() async throws {
        let (store, bridge) = (try Store(directory: makeFolder()), makeBridge())
        try Data(count: 100).writeDurably(to: store.partialFile(file.digest))
        let error = await thrown(Bridge.RequestError.self) { try await bridge.fetch(file, reusing: store) }
        guard case .unreachable? = error else { return XCTFail("\(error as Any)") }
        let bytes = try await bridge.fetch(file, reusing: store)
        XCTAssertEqual(bytes, content)
    }

    func testProxyMayIgnoreTheRange() async throws {
        let bridge = makeBridge(secondReply: Bridge.Reply(body: content, status: 200))
        let bytes = try await bridge.fetch(file, reusing: Store(directory: makeFolder()))
        XCTAssertEqual(bytes, content)
    }
}
