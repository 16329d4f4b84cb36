import Foundation

/// A function in the app that runs in place of a specific WebAssembly module.
///
/// App Review requires an app to contain all of its code, so a phone downloads no modules. It runs the program whose
/// digest matches the requested module, and rejects unknown digests.
public struct Program: Sendable {
    public let name: String
    /// The hexadecimal SHA-256 of the module that other devices run.
    public let digest: String
    package let body: @Sendable (Context) throws -> Void
    /// The purposes for which one of Roost's guests may read the app's data, with their levels.
    package var purposes: [String: Int] = [:]

    /// - Parameter body: The equivalent of the module. It runs on its own thread and should call `checkCancellation()`
    ///   often. A thrown error fails the task, and the error's description is sent to the bridge.
    public init(name: String, digest: String, body: @escaping @Sendable (Context) throws -> Void) {
        self.name = name
        self.digest = digest.lowercased()
        self.body = body
    }

    /// Returns a task's environment, in which only the app states the purposes (PHONE-106).
    func environment(from requested: [String: String], readsData: Bool) -> [String: String] {
        let name = "ROOST_PURPOSES"
        var environment = requested.filter { $0.key != name && !$0.key.hasPrefix("\(name)=") }
        if readsData, !purposes.isEmpty {
            environment[name] = purposes.map { "\($0.key):\($0.value)" }.sorted().joined(separator: ",")
        }
        return environment
    }

    /// Runs the program to completion. Cancelling the calling task asks it to stop.
    func run(in context: Context) async -> Outcome {
        await withTaskCancellationHandler {
            await withCheckedContinuation { (continuation: CheckedContinuation<Outcome, Never>) in
                let thread = Thread { continuation.resume(returning: context.outcome(of: body)) }
                thread.stackSize = 8 << 20
                thread.qualityOfService = .utility
                thread.start()
            }
        } onCancel: {
            context.stop(Failure(.internal, "the program was stopped"))
        }
    }
}

/// A C command exited with a nonzero code.
struct ExitCode: Error {
    let value: Int
}

extension Program {
    /// The arguments, environment and directories of one program run.
    public final class Context: @unchecked Sendable {
        /// The task's arguments, without the program name.
        public let arguments: [String]
        public let environment: [String: String]
        /// The directory with one file per input (`/in`).
        public var inputs: URL { root.appendingPathComponent("in") }
        /// The directory with the mounts that the task requested (`/data`).
        public var data: URL { root.appendingPathComponent("data") }
        /// The directory for output files (`/out`).
        public var outputs: URL { root.appendingPathComponent("out") }

        package let root: URL
        let limits: PhoneTask.Limits
        private let onProgress: @Sendable (JSON) -> Void
        private let started = monotonicSeconds()

        // The lock guards the properties below.
        private let lock = NSLock()
        private var failure: Failure?
        private var standardOutput = Data()
        private var lineStart = 0
        private var errorTail = Data()

        init(
            root: URL, arguments: [String], environment: [String: String] = [:], limits: PhoneTask.Limits = .init(),
            onProgress: @escaping @Sendable (JSON) -> Void = { _ in }
        ) throws {
            self.root = root
            self.arguments = arguments
            self.environment = environment
            self.limits = limits
            self.onProgress = onProgress
            for folder in [inputs, data, outputs] { try FileManager.default.createFolder(folder) }
        }

        /// Throws if the program must stop: the phone paused or went to sleep, the task was cancelled, or it hit a
        /// limit.
        public func checkCancellation() throws {
            if let seconds = limits.seconds, elapsedSeconds > seconds {
                stop(Failure(.timeLimit, "the program exceeded its time limit"))
            }
            if let failure = lock.withLock({ self.failure }) { throw failure }
        }

        /// Writes a line to standard output. A line that is a JSON object is reported as progress.
        public func print(_ line: String) {
            write(Data("\(line)\n".utf8))
        }

        func write(_ bytes: Data) {
            let lines: [Data]? = lock.withLock {
                guard standardOutput.count + bytes.count <= limits.stdoutMB << 20 else { return nil }
                standardOutput.append(bytes)
                guard let end = standardOutput.suffix(bytes.count).lastIndex(of: 0x0A) else { return [] }
                defer { lineStart = end + 1 }
                return standardOutput.subdata(in: lineStart..<end).split(separator: 0x0A)
            }
            guard let lines else { return stop(Failure(.stdoutLimit, "stdout exceeded \(limits.stdoutMB) MiB")) }
            for line in lines where line.count <= 16_384 {
                if let progress = try? JSON(payload: line), case .object = progress, progress.depth <= 64 {
                    onProgress(progress)
                }
            }
        }

        func writeError(_ bytes: Data) {
            lock.withLock { errorTail = Data((errorTail + bytes).suffix(4000)) }
        }

        /// Requests a stop. Only the first reason is reported.
        func stop(_ reason: Failure) {
            lock.withLock { failure = failure ?? reason }
        }

        /// Returns the output file with this name, falling back to standard output (GUEST-021).
        func output(named name: String) throws -> Data {
            let file = outputs.appendingPathComponent(name)
            if FileManager.default.size(ofRegularFile: file) != nil { return try Data(contentsOf: file) }
            let standardOutput = lock.withLock { self.standardOutput }
            if standardOutput.isEmpty {
                throw Failure(.outputMissing, "the program succeeded but did not write \(name) or print to stdout")
            }
            return standardOutput
        }

        func removeFiles() {
            try? FileManager.default.removeItem(at: root)
        }

        private var elapsedSeconds: Double { monotonicSeconds() - started }

        fileprivate func outcome(of body: (Context) throws -> Void) -> Outcome {
            var outcome = Outcome(exitCode: 0)
            do {
                try body(self)
            } catch {
                let code = (error as? ExitCode)?.value ?? 1
                let message = error is ExitCode ? "it ended with exit code \(code)" : "\(error)"
                outcome = Outcome(Failure(.exitCode, message))
                outcome.exitCode = code
            }
            let written = FileManager.default.files(in: outputs).compactMap(FileManager.default.size(ofRegularFile:))
                .reduce(0, +)
            if written > limits.outputMB << 20 {
                stop(Failure(.outputLimit, "the program wrote more than \(limits.outputMB) MiB to /out"))
            }
            do {
                try checkCancellation()
            } catch {
                outcome = Outcome(error)
            }
            let tail = String(decoding: lock.withLock { errorTail }, as: UTF8.self).trimmingCharacters(
                in: .whitespacesAndNewlines)
            outcome.errorTail = tail.isEmpty ? nil : tail
            outcome.usage = .object(["wall_s": .number(elapsedSeconds), "out_bytes": .number(Double(written))])
            return outcome
        }
    }
}
