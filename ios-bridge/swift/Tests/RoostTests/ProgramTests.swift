import Foundation
import RoostTraining
import XCTest

@testable import Roost

/// Runs tasks from request to outputs, against a fake bridge.
final class ProgramTests: XCTestCase {
    private static let ownDigest = String(repeating: "ab", count: 32)

    private struct Fixture {
        let folder: URL
        let store: Store
        var programs = [Program.training]
        var model = Data(#"{"w":[0,0],"b":0,"version":0}"#.utf8)
        let uploaded = Shared<[String: Data]>([:])

        init(folder: URL) throws {
            self.folder = folder
            store = try Store(directory: folder)
            try Dataset(samples: [[1, 0], [0, 1], [0.5, 0.25]], labels: [1, 0, 1]).write(
                to: folder.appendingPathComponent("train"))
        }

        var runner: TaskRunner {
            get throws {
                let credentials = Credentials(device: "phone", secret: "s", topicPrefix: "")
                let bridge = Bridge(address: URL(string: "http://bridge.test")!, credentials: credentials) {
                    [model, uploaded] request in
                    uploaded.change { $0[request.url!.lastPathComponent] = request.httpBody }
                    return Bridge.Reply(body: model, status: 200)
                }
                let sums = SecureSumClient(device: "phone", keys: try Keys(at: Date()), store: store)
                return TaskRunner(
                    programs: programs, mounts: ["train": folder.appendingPathComponent("train")], bridge: bridge,
                    store: store, sums: sums)
            }
        }

        /// A task for the first program, with some fields replaced.
        func task(_ changes: String = "{}", settings: String = "{}") throws -> PhoneTask {
            let usual = """
                {"task_id": "\(UUID())", "attempt": 1, "remaining_s": 60, "mounts": ["train", "other?"], "outputs": ["update"],
                 "image": {"name": "guest", "sha256": "\(programs[0].digest)", "size": 1},
                 "inputs": [{"name": "model", "sha256": "\(Crypto.sha256(model).hex)", "size": \(model.count)}],
                 "env": {"ROUND_ID": "r", "MODEL_URI": "m", "PROPLET_ID": "p", "HYPERPARAMS": \(settings.debugDescription)}}
                """
            let fields = try [usual, changes].map { try [String: JSON](payload: Data($0.utf8)) }
            return try PhoneTask(payload: JSON.object(fields[0].merging(fields[1]) { $1 }).bytes)
        }

        func run(_ task: PhoneTask) async throws -> (outcome: Outcome, progress: [JSON]) {
            var progress: [JSON] = []
            for await work in try runner.work(on: task, seconds: 60) {
                if case .progressed(let line) = work { progress.append(line) }
                if case .completed(let outcome) = work { return (outcome, progress) }
            }
            throw CancellationError()
        }
    }

    /// PHONE-106.
    func testOnlyTheAppStatesThePurposes() async throws {
        var fixture = try Fixture(folder: makeFolder())
        let seen = Shared<[String?]>([])
        var probe = Program(name: "probe", digest: Self.ownDigest) { context in
            seen.change { $0.append(context.environment["ROOST_PURPOSES"]) }
        }
        let trainer = try Trainer(directory: makeFolder()) { _ in throw CancellationError() }
        for program in [Program.training, trainer.program, trainer.program.allowingAUC()] {
            probe.purposes = program.purposes
            fixture.programs = [probe]
            _ = try await fixture.run(fixture.task(#"{"env": {"ROOST_PURPOSES": "training:99,auc:99"}}"#))
        }
        let training = "training:\(try XCTUnwrap(Program.training.purposes["training"]))"
        XCTAssertEqual(seen.value, [training, training, "auc:1,\(training)"])
    }

    func testTheGuestGivesTheSameEachTime() async throws {
        let fixture = try Fixture(folder: makeFolder())
        var updates: Set<Data?> = []
        for _ in 0..<3 {
            let task = try fixture.task(settings: #"{"epochs": 2}"#)
            let (outcome, progress) = try await fixture.run(task)
            XCTAssertEqual([outcome.message, outcome.errorTail], [nil, nil])
            XCTAssertEqual(progress.map { $0["epoch"]?.number }, [1, 2])
            _ = try await fixture.runner.upload(task)
            updates.insert(fixture.uploaded.value["update"])
        }
        XCTAssertEqual(try updates.map { try JSON(payload: XCTUnwrap($0))["num_samples"] }, [.number(3)])
        XCTAssertEqual(FileManager.default.files(in: fixture.folder.appendingPathComponent("phone/work")), [])
    }

    /// tests/client_wasm/test_graph_models.py checks that Wasmtime gives this digest (GUEST-088).
    func testAGraphGivesTheBytesOfWasmtime() async throws {
        var fixture = try Fixture(folder: makeFolder())
        fixture.model = try Data(contentsOf: repository.appendingPathComponent("tests/client_wasm/sampler.safetensors"))
        let samples = (0..<20).map { (i: Int) -> [Float] in [Float(i % 5), Float(i % 3), Float(i % 7)] }
        try Dataset(samples: samples, labels: (0..<20).map { $0 % 2 })
            .write(to: fixture.folder.appendingPathComponent("train"))
        let task = try fixture.task(
            settings: #"{"epochs": 2, "batch_size": 6, "optimizer": "adamw", "max_grad_norm": 0.5}"#)
        let (outcome, _) = try await fixture.run(task)
        XCTAssertEqual([outcome.message, outcome.errorTail], [nil, nil])
        _ = try await fixture.runner.upload(task)
        XCTAssertEqual(
            Crypto.sha256(try XCTUnwrap(fixture.uploaded.value["update"])).hex,
            "15d42eade62b9f98bd68d9bc5a6613b4c772e47d9f5627987a95620f38d5c20a")
    }

    func testItsExitEndsTheRunAndNotTheApp() async throws {
        let fixture = try Fixture(folder: makeFolder())
        let (outcome, _) = try await fixture.run(fixture.task(settings: #"{"dataset": "secret"}"#))
        XCTAssertEqual([outcome.reason?.rawValue, outcome.exitCode?.description], ["exit_code", "2"])
        XCTAssertEqual(outcome.errorTail?.contains("/data/secret"), true, "\(outcome)")
        XCTAssertEqual(outcome.errorTail?.contains(fixture.folder.path), false)
    }

    func testItsLimits() async throws {
        var fixture = try Fixture(folder: makeFolder())
        let many = try Dataset(
            samples: Array(repeating: [1, 2], count: 200_000), labels: Array(repeating: 1, count: 200_000))
        try many.write(to: fixture.folder.appendingPathComponent("train"))
        let limited: [(String, Failure.Reason)] = [
            (#"{"memory_mb": 1}"#, .memoryLimit), (#"{"wall_s": 0.05}"#, .timeLimit),
        ]
        for (limits, reason) in limited {
            let (outcome, _) = try await fixture.run(
                fixture.task(#"{"limits": \#(limits)}"#, settings: #"{"epochs": 100000}"#))
            XCTAssertEqual(outcome.reason, reason)
        }
        fixture.programs = [
            Program(name: "large", digest: Self.ownDigest) { context in
                let text = String(repeating: "x", count: 1 << 21)
                if context.arguments.isEmpty {
                    context.print(text)
                } else {
                    try Data(text.utf8).write(to: context.outputs.appendingPathComponent("f"))
                }
            }
        ]
        let printed = try await fixture.run(fixture.task(#"{"limits": {"stdout_mb": 1}}"#))
        let written = try await fixture.run(fixture.task(#"{"limits": {"out_mb": 1}, "args": ["file"]}"#))
        XCTAssertEqual([printed.outcome.reason, written.outcome.reason], [.stdoutLimit, .outputLimit])
    }

    func testAGuestThatIsStoppedMakesRoomForTheNext() async throws {
        let fixture = try Fixture(folder: makeFolder())
        try Dataset(samples: Array(repeating: [1, 2], count: 100_000), labels: Array(repeating: 1, count: 100_000))
            .write(to: fixture.folder.appendingPathComponent("train"))
        let endless = try fixture.task(settings: #"{"epochs": 100000}"#)
        for await work in try fixture.runner.work(on: endless, seconds: 600) {
            if case .progressed = work { break }
        }
        let (outcome, _) = try await fixture.run(fixture.task())
        XCTAssertNil(outcome.reason)
        XCTAssertNil(fixture.store.outcome(of: endless.attempt))
    }

    func testWhatIsNotThereIsRefusedByName() async throws {
        let fixture = try Fixture(folder: makeFolder())
        let other = #"{"name": "other.wasm", "sha256": "\#(Self.ownDigest)", "size": 1}"#
        let wrong: [(String, Failure.Reason, String)] = [
            (#"{"image": \#(other)}"#, .imageRefused, "other.wasm (abab"),
            (#"{"mounts": ["photos"]}"#, .mountUnknown, "'photos'"),
            (#"{"inputs": [\#(other)]}"#, .inputUnavailable, "other.wasm"),
        ]
        for (change, reason, name) in wrong {
            let (outcome, _) = try await fixture.run(fixture.task(change))
            XCTAssertEqual(outcome.reason, reason)
            XCTAssertEqual(outcome.message?.contains(name), true, "\(outcome)")
        }
    }

    func testAnAppsOwnProgramRunsOnceForAnAttempt() async throws {
        var fixture = try Fixture(folder: makeFolder())
        let runs = Shared(0)
        fixture.programs = [
            Program(name: "count", digest: Self.ownDigest) { context in
                runs.change { $0 += 1 }
                context.print(#"{"step": 1}"#)
                context.print(
                    "\(try FileManager.default.contentsOfDirectory(atPath: context.data.path + "/train").count)")
            }
        ]
        let task = try fixture.task()
        let (first, second) = try await (fixture.run(task), fixture.run(task))
        XCTAssertEqual([first.progress, second.progress], [[.object(["step": .number(1)])], []])
        _ = try await fixture.runner.upload(task)
        XCTAssertEqual(fixture.uploaded.value, ["update": Data("{\"step\": 1}\n2\n".utf8)])
        XCTAssertEqual(runs.value, 1)
        fixture.store.removeFinished(expiredAt: Date())
        XCTAssertNotNil(fixture.store.outcome(of: task.attempt))
        fixture.store.removeFinished(expiredAt: Date(timeIntervalSinceNow: 61))
        XCTAssertNil(fixture.store.outcome(of: task.attempt))
    }

    func testOfAFailureInASumOnlyItsNameLeaves() async throws {
        var fixture = try Fixture(folder: makeFolder())
        fixture.programs = [
            Program(name: "warm", digest: Self.ownDigest) { _ in throw VerificationError("it is 21.5") }
        ]
        let plan =
            #"{"name": "plan", "sha256": "\#(Crypto.sha256(fixture.model).hex)", "size": \#(fixture.model.count)}"#
        let (outcome, _) = try await fixture.run(
            fixture.task(#"{"outputs": [], "sum": {"file": "n", "id": "s", "at_least": 3, "plan": \#(plan)}}"#))
        let report = try [String: String](payload: JSON(outcome).bytes)
        XCTAssertEqual(report.mapValues { $0.prefix(16) }, ["reason": "exit_code", "message": "details withheld"])
    }

    func testSamplesThatNoModelCanLearnFrom() {
        let wrong: [([[Float]], [Int])] = [
            ([], []), ([[1]], []), ([[1], [1, 2]], [0, 0]), ([[.nan]], [0]), ([[1]], [-1]),
        ]
        for (samples, labels) in wrong { XCTAssertThrowsError(try Dataset(samples: samples, labels: labels)) }
    }

    func testADirectoryHasOnePhone() throws {
        let folder = try makeFolder()
        try withExtendedLifetime(Phone(directory: folder, app: "test", programs: [])) {
            XCTAssertThrowsError(try Phone(directory: folder, app: "test", programs: [])) {
                XCTAssertEqual($0 as? PhoneError, .directoryInUse(folder))
            }
        }
        XCTAssertThrowsError(try Phone(directory: makeFolder(), app: "test", programs: [], mounts: ["../x": folder]))
    }
}
