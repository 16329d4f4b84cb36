import Foundation

/// A Roost device: it receives tasks from the bridge, runs them on the app's data, and uploads their outputs. Create
/// one instance for the lifetime of the app.
public actor Phone {
    private let programs: [Program]
    private let sensors: @Sendable () async -> Reading
    let store: Store
    private let started = monotonicSeconds()
    private(set) var enrollment: Enrollment?
    private var mounts: [String: URL]
    private var machine: PhoneStateMachine
    private var history: [Record]
    private var observers: [UUID: AsyncStream<Status>.Continuation] = [:]
    private var published: Status?

    /// The phase while the phone is inactive; `nil` while it is awake.
    private var inactivePhase: Phase?
    private var isPairing = false
    /// Whether `start()` was called, as opposed to only `work(idleSeconds:)`.
    private var isStarted = false
    private var isUnreachable = false
    private var allowsMeteredNetwork = false
    private var connection: Connection?
    private var backgroundLoops: [Task<Void, Never>] = []

    private var runTask: Task<Void, Never>?
    private var uploadTask: Task<Void, Never>?
    private var hasStarted = false
    private var progress: JSON?
    private var bytesLeft: Int?
    private var lastProgressReport = -Double.infinity
    private var lastBusy = monotonicSeconds()

    /// Loads the stored state. The phone starts out asleep, or unpaired.
    ///
    /// - Parameters:
    ///   - directory: The phone stores its state in this directory's `phone` subdirectory.
    ///   - app: The app's name and version, as shown by `roost phone list`.
    ///   - programs: The programs that the phone can run.
    ///   - mounts: The directories that programs may read, keyed by mount name.
    ///   - sensors: Called every ten seconds while the phone is awake.
    public init(
        directory: URL, app: String, programs: [Program], mounts: [String: URL] = [:],
        sensors: @escaping @Sendable () async -> Reading = { await Reading.current() }
    ) throws {
        let names = try Self.names(of: mounts)
        let store = try Store(directory: directory)
        let enrollment = try store.enrollment()
        self.programs = programs
        self.sensors = sensors
        self.store = store
        self.mounts = mounts
        self.enrollment = enrollment
        inactivePhase = enrollment == nil ? .unpaired : .asleep
        history = store.history()
        let name = String(app.unicodeScalars.prefix(64))
        machine = PhoneStateMachine(
            profile: State(
                bootID: Data.random(count: 8).hex, app: name, resources: .current,
                deviceModel: Platform.deviceModel, os: Platform.operatingSystem, mounts: names,
                builtInImages: Array(programs.map(\.digest).filter(\.isDigest).prefix(64))))
    }

    /// The current status.
    public var status: Status {
        var status = Status()
        status.phase = inactivePhase ?? Phase(machine, isUnreachable: isUnreachable, hasStarted: hasStarted)
        status.device = enrollment?.credentials.device
        status.isConnected = inactivePhase == nil && machine.isSynchronized
        status.taskID = machine.job?.task.attempt.taskID
        status.progress = machine.job?.isWorking == true ? progress : nil
        status.bytesLeft = status.phase == .fetching ? bytesLeft : nil
        status.reading = machine.reading
        status.history = history
        return status
    }

    /// Returns a stream of the current status and every later change. A slow consumer loses the oldest updates.
    public func statuses() -> AsyncStream<Status> {
        let id = UUID()
        let (stream, continuation) = AsyncStream.makeStream(of: Status.self, bufferingPolicy: .bufferingNewest(64))
        observers[id] = continuation
        continuation.yield(status)
        return stream
    }

    /// Enrolls this phone. An invitation can be used only once.
    public func pair(with invitation: Invitation) async throws {
        guard enrollment == nil, !isPairing else { throw PhoneError.alreadyPaired }
        isPairing = true
        defer { isPairing = false }
        try store.removeAll()
        let keys = try Keys(at: Date())
        do {
            let bridge = try await Bridge.pair(invitation)
            let new = Enrollment(address: bridge.address, credentials: bridge.credentials, keys: keys)
            try store.save(new)
            (enrollment, inactivePhase, history) = (new, .asleep, [])
            publish()
        } catch let error as Bridge.RequestError {
            throw invitation.phoneError(for: error)
        }
    }

    /// Connects and accepts tasks until `sleep()` is called. Does nothing if the phone is not paired.
    public func start() {
        wake()
        isStarted = inactivePhase == nil
    }

    /// Stops the running program and disconnects cleanly, within three seconds. The bridge holds the phone's tasks.
    public func sleep() async {
        await deactivate(into: .asleep)
    }

    /// Accepts tasks until it has been idle that long or the calling task is cancelled. Then it sleeps, unless
    /// `start()` was called. Use this in a background task.
    public func work(idleSeconds: TimeInterval = 30) async {
        wake()
        lastBusy = monotonicSeconds()
        while inactivePhase == nil, !Task.isCancelled,
            machine.job?.isWorking == true || uploadTask != nil || monotonicSeconds() < lastBusy + idleSeconds
        {
            try? await Task.sleep(seconds: min(idleSeconds, 1))
        }
        if !isStarted { await sleep() }
    }

    /// Replaces the directories that programs may read, starting with the next task.
    public func setMounts(_ mounts: [String: URL]) throws {
        machine.profile.mounts = try Self.names(of: mounts)
        self.mounts = mounts
        if inactivePhase == nil { handle(.heartbeat) }
    }

    /// Reads the sensors immediately, instead of at the next heartbeat.
    public func readSensors() async {
        var reading = await sensors()
        if allowsMeteredNetwork { reading.isMetered = false }
        handle(.sensorsRead(reading.sanitized))
    }

    /// Sets whether tasks may start on mobile data and in Low Data Mode (PHONE-109). The choice is not stored.
    public func allowMeteredNetwork(_ isAllowed: Bool) async {
        allowsMeteredNetwork = isAllowed
        await readSensors()
    }

    /// Deletes the enrollment, keys, history and unsent results. The app's own data is not touched.
    ///
    /// - Returns: Whether the bridge confirmed it. If not, the bridge lists the phone until it is revoked.
    @discardableResult
    public func leave() async throws -> Bool {
        guard let bridge = enrollment?.bridge else { return true }
        try await unenroll(becoming: .unpaired)
        if (try? await bridge.leave()) != nil { return true }
        return await bridge.isRevoked()
    }

    private static func names(of mounts: [String: URL]) throws -> [String] {
        if let invalidName = mounts.keys.first(where: { !$0.isIdentifier }) {
            throw PhoneError.invalidMountName(invalidName)
        }
        return mounts.keys.sorted()
    }
}

// MARK: Lifecycle

extension Phone {
    private func wake() {
        guard inactivePhase != nil, let bridge = enrollment?.bridge else { return }
        (inactivePhase, isUnreachable) = (nil, false)
        if machine.job == nil { store.removeFinished(expiredAt: Date()) }
        renewKeys()
        backgroundLoops = [Task { await stayConnected(to: bridge) }, Task { await heartbeat() }]
        publish()
    }

    /// Updates all state before suspending, so that the phone can be restarted while the connection closes.
    private func deactivate(into phase: Phase) async {
        await stop(becoming: phase)?.close(within: 3)
    }

    /// Stops all activity. Returns the connection, with the `asleep` message already queued.
    private func stop(becoming phase: Phase) -> Connection? {
        guard inactivePhase == nil else { return nil }
        (inactivePhase, isStarted) = (phase, false)
        for loop in backgroundLoops { loop.cancel() }
        cancelUpload()
        handle(.willSleep)
        defer { connection = nil }
        return connection
    }

    private func unenroll(becoming phase: Phase) async throws {
        let last = stop(becoming: phase)
        (enrollment, inactivePhase, history) = (nil, phase, [])
        machine = PhoneStateMachine(profile: machine.profile)
        let removal = Result { try store.removeAll() }
        publish()
        await last?.close()
        try removal.get()
    }

    private func heartbeat() async {
        while (try? await Task.sleep(seconds: 10)) != nil {
            await readSensors()
            guard !Task.isCancelled else { return }
            renewKeys()
            handle(.heartbeat)
        }
    }

    private func stayConnected(to bridge: Bridge) async {
        await readSensors()
        var failures = 0
        while !Task.isCancelled {
            let id = Data.random(count: 8).hex
            let opened = Connection(to: bridge, id: id)
            connection = opened
            for await event in await opened.open() {
                guard !Task.isCancelled else { return }
                switch event {
                case .ready:
                    (failures, isUnreachable) = (0, false)
                    handle(.connected(id: id))
                case .order(let order):
                    handle(.order(order))
                case .ask(let ask):
                    answer(ask, on: opened)
                case .sessionTakenOver:  // reconnecting would cause an endless takeover loop (PHONE-055)
                    connection = nil
                    return await deactivate(into: .replaced)
                }
            }
            guard !Task.isCancelled else { return }
            (connection, isUnreachable) = (nil, true)
            handle(.disconnected)
            if await bridge.isRevoked(), !Task.isCancelled { try? await unenroll(becoming: .removed) }
            let pause: Double = [1, 2, 4, 8, 15][min(failures, 4)]
            failures += 1
            try? await Task.sleep(seconds: pause * Double.random(in: 0.75...1.25))
        }
    }

    /// Rotates the keys when due. Keys that cannot be saved are not used; the next heartbeat retries.
    private func renewKeys() {
        if var renewed = enrollment, renewed.keys.needsRenewal(at: Date()) {
            let oldest = renewed.keys.current.created
            do {
                renewed.keys = try Keys(renewing: renewed.keys, at: Date())
                try store.save(renewed)
                enrollment = renewed
                store.removeCommitments(before: oldest)
            } catch {}
        }
        machine.profile.keys = enrollment?.keys.current.publicKeys
    }
}

// MARK: Effects

extension Phone {
    private var milliseconds: Double { (monotonicSeconds() - started) * 1000 }

    private var runner: TaskRunner? {
        guard let enrollment else { return nil }
        let sums = SecureSumClient(device: enrollment.credentials.device, keys: enrollment.keys, store: store)
        return TaskRunner(programs: programs, mounts: mounts, bridge: enrollment.bridge, store: store, sums: sums)
    }

    private func handle(_ event: PhoneStateMachine.Event) {
        for effect in machine.handle(event, at: milliseconds) {
            switch effect {
            case .send(let message):
                connection?.send(message)
            case .work(let task, let milliseconds):
                begin(task, seconds: milliseconds / 1000)
            case .halt:
                runTask?.cancel()
            case .upload(let task):
                upload(task)
            case .drop(let attempt):
                cancelUpload()
                store.remove(attempt)
            }
        }
        publish()
    }

    private func begin(_ task: PhoneTask, seconds: Double) {
        guard let events = runner?.work(on: task, seconds: seconds) else { return }
        (hasStarted, progress, bytesLeft) = (false, nil, nil)
        runTask = Task {
            for await work in events where !Task.isCancelled { handleTaskEvent(work, of: task) }
        }
    }

    private func handleTaskEvent(_ work: PhoneStateMachine.TaskEvent, of task: PhoneTask) {
        if machine.isSynchronized { lastBusy = monotonicSeconds() }
        switch work {
        case .downloading(let count):
            bytesLeft = count
            return publish()
        case .started:
            hasStarted = true
        case .progressed(let latest):
            progress = latest
            // A secure sum's progress stays on the phone (SUM-044). Other progress is sent at most once a second.
            guard task.sum == nil, milliseconds - lastProgressReport >= 1000 else { return publish() }
            lastProgressReport = milliseconds
        case .completed(let outcome) where outcome.reason != nil || task.allOutputs.isEmpty:
            record(task, byteCount: 0, outcome: outcome)
        default:
            break
        }
        handle(.work(task.attempt, work))
    }

    private func upload(_ task: PhoneTask) {
        guard uploadTask == nil, let runner else { return }
        uploadTask = Task {
            let (result, byteCount) = await runner.upload(task)
            if case .refused(let failure) = result {
                record(task, byteCount: byteCount, outcome: Outcome(failure))
            } else if case .uploaded = result {
                record(task, byteCount: byteCount, outcome: Outcome())
            }
            guard !Task.isCancelled else { return publish() }
            uploadTask = nil
            handleTaskEvent(result, of: task)
        }
    }

    private func cancelUpload() {
        uploadTask?.cancel()
        uploadTask = nil
    }

    /// If storage fails, no response is sent and the sum server repeats its request.
    private func answer(_ ask: CommitteeRequest, on connection: Connection) {
        guard let sums = runner?.sums else { return }
        lastBusy = monotonicSeconds()
        Task.detached {
            if let answer = try? sums.answer(ask) { connection.send(.answer(answer)) }
        }
    }

    private func record(_ task: PhoneTask, byteCount: Int, outcome: Outcome) {
        guard enrollment != nil else { return }
        let record = Record(
            taskID: task.attempt.taskID, attempt: task.attempt.number, date: Date(), byteCount: byteCount,
            isMasked: task.sum != nil, failure: outcome.reason?.rawValue,
            explanation: outcome.explanation.map { String($0.prefix(500)) })
        history = [record] + history.filter { $0.id != record.id }.prefix(99)
        try? store.save(history)
    }

    private func publish() {
        let now = status
        guard now != published else { return }
        published = now
        observers = observers.filter { _, observer in
            if case .terminated = observer.yield(now) { false } else { true }
        }
    }
}
