import Foundation

/// Downloads a task's inputs, runs its program and uploads its outputs (PHONE-015, PHONE-017).
struct TaskRunner: Sendable {
    let programs: [Program]
    let mounts: [String: URL]
    let bridge: Bridge
    let store: Store
    let sums: SecureSumClient

    /// Runs a task and streams its events. Terminating the stream cancels the task.
    func work(on task: PhoneTask, seconds: Double) -> AsyncStream<PhoneStateMachine.TaskEvent> {
        let (events, continuation) = AsyncStream.makeStream(of: PhoneStateMachine.TaskEvent.self)
        let work = Task {
            do {
                let outcome = try await finish(task, seconds: seconds) { continuation.yield($0) }
                continuation.yield(.completed(outcome))
            } catch {
                continuation.yield(.completed(Outcome(error)))
            }
            continuation.finish()
        }
        continuation.onTermination = { _ in work.cancel() }
        return events
    }

    /// Uploads all outputs. Returns the result and the number of bytes that the bridge accepted.
    func upload(_ task: PhoneTask) async -> (result: PhoneStateMachine.TaskEvent, bytes: Int) {
        var count = 0
        do {
            for name in task.allOutputs {
                let bytes = try store.output(named: name, of: task.attempt)
                if let sum = task.sum, sum.file == name { try sums.release(bytes, for: sum) }
                try await bridge.upload(bytes, as: name, of: task.attempt)
                count += bytes.count
            }
            return (.uploaded, count)
        } catch Bridge.RequestError.unreachable(_, let retryAfter) {
            try? await Task.sleep(seconds: retryAfter)
            return (.uploadDeferred, count)
        } catch Bridge.RequestError.refused(let status, _, let reason) {
            return (status == 413 ? .refused(Failure(.outputTooLarge, reason)) : .obsolete, count)
        } catch {
            return (.refused(error as? Failure ?? Failure(.internal, "cannot read the task's outputs")), count)
        }
    }

    private func finish(
        _ task: PhoneTask, seconds: Double, emit: @escaping @Sendable (PhoneStateMachine.TaskEvent) -> Void
    )
        async throws -> Outcome
    {
        if let outcome = store.outcome(of: task.attempt) {
            emit(.started)  // it completed before the app was restarted (PHONE-019)
            return outcome
        }
        let deadline = Date(timeIntervalSinceNow: seconds)
        guard let program = programs.first(where: { $0.digest == task.image.digest }) else {
            throw unknownImageFailure(of: task.image)
        }
        let folders = try folders(for: task)
        let files = task.inputs + [task.sum?.plan].compactMap { $0 }
        store.removeFiles(except: files.map(\.digest) + files.compactMap(\.parts).flatMap { [$0.stable, $0.rest] })
        for (index, file) in files.enumerated() {
            let laterBytes = files.dropFirst(index + 1).reduce(0) { $0 + $1.size }
            try await fetch(file) { emit(.downloading(bytesLeft: $0 + laterBytes)) }
        }

        var limits = task.limits
        if limits.isAutomatic { limits.memoryMB = max(limits.memoryMB, Platform.programMemoryMB) }
        limits.seconds = min(limits.seconds ?? .infinity, deadline.timeIntervalSinceNow)
        let environment = program.environment(from: task.environment, readsData: !folders.isEmpty)
        let context = try Program.Context(
            root: store.makeWorkFolder(), arguments: task.arguments, environment: environment, limits: limits
        ) { emit(.progressed($0)) }
        defer { context.removeFiles() }
        for input in task.inputs {
            try FileManager.default.copyItem(
                at: store.file(input.digest), to: context.inputs.appendingPathComponent(input.name))
        }
        for (name, folder) in folders {
            try FileManager.default.createSymbolicLink(
                at: context.data.appendingPathComponent(name), withDestinationURL: folder)
        }
        emit(.started)
        var outcome = await program.run(in: context)
        var outputs: [String: Data] = [:]
        if outcome.reason == nil {
            for name in task.allOutputs { outputs[name] = try context.output(named: name) }
        }
        if let sum = task.sum {
            // Only the masked output may leave the phone (SUM-044).
            outcome = outcome.withoutDetails
            if let numbers = outputs[sum.file] {
                outputs[sum.file] = try await sums.mask(
                    numbers, for: sum, planText: Data(contentsOf: store.file(sum.plan.digest)))
            }
        }
        try Task.checkCancellation()
        // Save the result before reporting it, because the app can be terminated at any time.
        try store.save(outcome, outputs: outputs, of: task.attempt, until: deadline)
        return outcome
    }

    private func unknownImageFailure(of image: PhoneTask.File) -> Failure {
        let known = programs.map { "\($0.name) (\($0.digest.prefix(12)))" }.joined(separator: ", ")
        return Failure(
            .imageRefused,
            "this app has no code for \(image.name) (\(image.digest)), and runs only what is built in: "
                + "\(known.isEmpty ? "nothing" : known). Request one of these, or build the app with this program")
    }

    private func folders(for task: PhoneTask) throws -> [String: URL] {
        var resolved: [String: URL] = [:]
        for mount in task.mounts {
            resolved[mount.mountName] = mounts[mount.mountName]
            if mounts[mount.mountName] == nil && !mount.hasSuffix("?") {
                throw Failure(.mountUnknown, "this phone has no dataset named '\(mount)'")
            }
        }
        return resolved
    }

    /// Downloads a file into the store, retrying indefinitely on network errors.
    private func fetch(_ file: PhoneTask.File, progress: Bridge.DownloadProgress) async throws {
        while FileManager.default.size(ofRegularFile: store.file(file.digest)) != file.size {
            do {
                try await bridge.fetch(file, reusing: store, progress: progress)
                    .writeDurably(to: store.file(file.digest))
            } catch Bridge.RequestError.unreachable(_, let retryAfter) {
                try await Task.sleep(seconds: max(2, retryAfter))
            } catch Bridge.RequestError.refused(_, _, let reason) {
                throw Failure(.inputUnavailable, "\(file.name): \(reason)")
            }
        }
    }
}
