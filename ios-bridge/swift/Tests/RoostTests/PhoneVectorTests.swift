import Foundation
import XCTest

@testable import Roost

/// specs/vectors/phone, as the phone's side reads them (PHONE-002).
final class PhoneVectorTests: XCTestCase {
    private func verdict(_ value: JSON?) -> Verdict? {
        guard let value, let readiness = Verdict.Readiness(rawValue: value.text("readiness")) else { return nil }
        return Verdict(readiness: readiness, reason: value.text("why"))
    }

    func testPolicy() throws {
        for example in try vectors("phone/policy.json").cases("cases") {
            var policy = PowerPolicy()
            for step in try example.cases("steps") {
                let time: Double = try step.read("at_ms")
                policy.record(try step.read("reading") ?? Reading(), at: time)
                XCTAssertEqual(policy.evaluate(at: time), verdict(step), example.text("name"))
            }
        }
        for example in try vectors("phone/policy.json").cases("shown") {
            let own = try XCTUnwrap(verdict(example["own"]))
            XCTAssertEqual(own.shown(beside: verdict(example["told"])), verdict(example["shown"]), example.text("name"))
        }
    }

    /// PHONE-109.
    func testTheOwnerCanAllowAMeteredNetwork() async throws {
        let phone = try Phone(directory: makeFolder(), app: "test", programs: []) { Reading(isMetered: true) }
        for isAllowed in [false, true] {
            await phone.allowMeteredNetwork(isAllowed)
            let status = await phone.status
            XCTAssertEqual(status.reading.isMetered, !isAllowed)
        }
    }

    func testMessagesThatAreTaken() throws {
        for example in try vectors("phone/messages.json").cases("taken") {
            let value = try XCTUnwrap(example["value"])
            switch example.text("message") {
            case "PhoneOrder":
                let order: DesiredState = try example.read("value")
                XCTAssertEqual(order.id, value.text("order_id"))
                XCTAssertEqual(order.pause, try value.read("pause"))
                XCTAssertEqual(order.verdict, verdict(value))
                if let task = try value.read("task") as JSON? {
                    try compare(XCTUnwrap(order.task), with: task)
                } else {
                    XCTAssertNil(order.task)
                }
            case "PhoneAsk":
                let ask: CommitteeRequest = try example.read("value")
                XCTAssertEqual(ask.agree?.present ?? ask.open?.present, [0, 2, 3])
            case "PairReply":
                XCTAssertEqual(try JSON(example.read("value") as Credentials), value)
            default:
                break  // others read these
            }
        }
    }

    private func compare(_ task: PhoneTask, with value: JSON) throws {
        XCTAssertEqual(task.attempt, try Attempt(taskID: value.text("task_id"), number: value.read("attempt")))
        XCTAssertEqual(task.remainingSeconds, try value.read("remaining_s"))
        XCTAssertEqual(task.image.digest, value["image"]?.text("sha256"))
        XCTAssertEqual(
            [task.arguments, task.outputs, task.mounts], try ["args", "outputs", "mounts"].map { try value.read($0) })
        XCTAssertEqual(task.environment, try value.read("env"))
        XCTAssertEqual(task.inputs.map(\.name), try value.cases("inputs").map { $0.text("name") })
        let limits =
            [task.limits.memoryMB, task.limits.outputMB, task.limits.stdoutMB].map(Double.init) + [task.limits.seconds]
        XCTAssertEqual(limits, ["memory_mb", "out_mb", "stdout_mb", "wall_s"].map { value["limits"]?[$0]?.number })
        XCTAssertEqual([task.sum?.file, task.sum?.id], ["file", "id"].map { value["sum"]?.text($0) })
        XCTAssertEqual(
            [task.sum.map { Double($0.atLeast) }, task.sum?.limit],
            ["at_least", "limit"].map { value["sum"]?[$0]?.number })
    }

    func testOrdersThatAreRefused() throws {
        for example in try vectors("phone/messages.json").cases("refused") where example.text("message") == "PhoneOrder"
        {
            XCTAssertThrowsError(try DesiredState(payload: Data(example.text("text").utf8)), example.text("name")) {
                XCTAssertEqual(($0 as? PayloadError)?.rawValue, example.text("refusal"), example.text("name"))
            }
        }
    }

    func testTraces() throws {
        for trace in try vectors("phone/traces.json").cases("cases") {
            var machine = PhoneStateMachine(profile: State(bootID: "b1", app: "test 1"))
            for step in try trace.cases("steps") {
                let given: JSON = try step.read("event")
                let time: Double = try given.read("at_ms")
                let effects = machine.handle(try event(given), at: time)
                XCTAssertEqual(try effects.map(want), try step.read("wants"), "\(trace.text("name")), at \(time) ms")
            }
        }
    }

    private func event(_ value: JSON) throws -> PhoneStateMachine.Event {
        func work(_ work: PhoneStateMachine.TaskEvent) throws -> PhoneStateMachine.Event {
            let key: [JSON] = try value.read("key")
            return .work(try Attempt(taskID: String(payload: key[0].bytes), number: Int(payload: key[1].bytes)), work)
        }
        switch value.text("type") {
        case "connected": return .connected(id: value.text("connection_id"))
        case "lost": return .disconnected
        case "sleeps": return .willSleep
        case "beat": return .heartbeat
        case "felt": return .sensorsRead(try value.read("reading"))
        case "order": return .order(try value.read("order"))
        case "began": return try work(.started)
        case "progressed": return try work(.progressed(value.read("progress")))
        case "ended": return try work(.completed(Outcome(payload: value.bytes)))
        case "handed_in" where value["wanted"] == .bool(true): return try work(.uploaded)
        case "handed_in" where value["reason"] == nil: return try work(.obsolete)
        case "handed_in": return try work(.refused(Failure(value.read("reason"), value.text("message"))))
        case "hand_in_delayed": return try work(.uploadDeferred)
        default: throw PayloadError.malformed
        }
    }

    private func want(_ effect: PhoneStateMachine.Effect) throws -> JSON {
        func key(_ attempt: Attempt) -> JSON { .array([.string(attempt.taskID), .number(Double(attempt.number))]) }
        switch effect {
        case .send(let message):
            return .object(["say": .string("Phone" + message.topic.capitalized), "value": try JSON(message)])
        case .work(let task, let milliseconds):
            return .object(["work": key(task.attempt), "wall_ms": .number(milliseconds)])
        case .halt(let attempt): return .object(["halt": key(attempt)])
        case .upload(let task): return .object(["hand_in": key(task.attempt)])
        case .drop(let attempt): return .object(["drop": key(attempt)])
        }
    }

    func testHTTP() async throws {
        let all = try vectors("phone/http.json")
        let file = try XCTUnwrap(Data(base64Encoded: all.text("file")))
        let digest = Crypto.sha256(file).hex
        for example in try all.cases("cases") + all.cases("proxy_cases") {
            let (request, reply): (JSON, JSON) = try (example.read("request"), example.read("reply"))
            let path = request.text("path").replacingOccurrences(of: "{sha256}", with: digest)
            let answer = Bridge.Reply(body: try reply["body"]?.bytes ?? file, status: try reply.read("status"))
            let sent = Shared<[String]>([])
            let transport: Bridge.Transport = { request in
                sent.change { $0.append("\(request.httpMethod ?? "") \(request.url?.path ?? "")") }
                return answer
            }
            let bridge = Bridge(
                address: URL(string: "http://bridge.test")!,
                credentials: Credentials(device: "phone", secret: "s", topicPrefix: ""),
                transport: transport)
            var means: String
            do {
                means = try await call(example.text("call"), path: path, of: bridge, size: file.count)
            } catch Bridge.RequestError.unreachable {
                means = "away"
            } catch Bridge.RequestError.refused(let status, _, _) {
                means = status == 413 ? "too_large" : "refused"
            }
            XCTAssertEqual(means, example.text("means"), example.text("name"))
            XCTAssertEqual(
                sent.value, ["\(request.text("method")) \(path.replacingOccurrences(of: "models", with: "images"))"])
        }
    }

    private func call(_ name: String, path: String, of bridge: Bridge, size: Int) async throws -> String {
        let parts = path.components(separatedBy: "/")
        switch name {
        case "pair":
            let invitation = try Invitation(link: "http://bridge.test/#t=TTTTTTTTTTTTTTTTTTTTTT")
            let paired = try await Bridge.pair(invitation, transport: bridge.transport).credentials
            XCTAssertEqual([paired.device, paired.topicPrefix], ["phone", "p/"])
            return "paired"
        case "fetch":
            _ = try await bridge.fetch(
                PhoneTask.File(payload: Data(#"{"name":"f","sha256":"\#(parts[2])","size":\#(size)}"#.utf8)))
            return "fetched"
        case "knows":
            return await bridge.isRevoked() ? "forgotten" : "known"
        case "hand_in":
            try await bridge.upload(
                Data(), as: parts[4], of: Attempt(taskID: parts[2], number: XCTUnwrap(Int(parts[3]))))
        case "leave":
            try await bridge.leave()
        default:
            try await bridge.send("POST", parts[1])  // an app says its readings in its state instead
        }
        return "taken"
    }
}
