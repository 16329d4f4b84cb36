import Foundation

/// This device as a member of a Roost: it takes tasks from the bridge, runs them on the app's data, and hands in
/// what they give. An app has one for its whole life.
public actor Phone {
    private let programs: [Program]
    private let sensors: @Sendable () async -> Reading
    private let store: Store
    private let started = ContinuousClock.now
    private var membership: Membership?
    private var mounts: [String: URL]
    private var handset: Handset
    private var history: [Record]
    private var observers: [UUID: AsyncStream<Status>.Continuation] = [:]
    private var published: Status?

    /// The phase while it is not awake.
    private var dormant: Phase?
    private var isPairing = false
    /// Whether `start()` woke it, and not `work(untilIdleFor:)` alone.
    private var isStarted = false
    private var isUnreachable = false
    private var connection: Connection?
    private var loops: [Task<Void, Never>] = []

    private var running: Task<Void, Never>?
    private var sending: Task<Void, Never>?
    private var hasBegun = false
    private var progress: JSON?
    private var progressTold = -Double.infinity
    private var lastBusy = ContinuousClock.now

    /// Opens what the phone keeps. It is asleep, or not paired yet.
    ///
    /// - Parameters:
    ///   - directory: Where it keeps its state, in a folder `phone`.
    ///   - app: The app's name and version, as `roost phone list` shows them.
    ///   - programs: All that it runs.
    ///   - mounts: The folders that programs may read, by the names that orders use.
    ///   - sensors: Asked every ten seconds while it is awake.
    public init(
        directory: URL, app: String, programs: [Program], mounts: [String: URL] = [:],
        sensors: @escaping @Sendable () async -> Reading = { await Reading.current() }
    ) throws {
        let names = try Self.names(of: mounts)
        let store = try Store(directory: directory)
        let membership = try store.membership()
        self.programs = programs
        self.sensors = sensors
        self.store = store
        self.mounts = mounts
        self.membership = membership
        dormant = membership == nil ? .unpaired : .asleep
        history = store.history()
        let name = String(app.unicodeScalars.prefix(64))
        handset = Handset(
            profile: State(bootID: Data.random(count: 8).hex, app: name, resources: .current, mounts: names))
    }

    /// How it is now.
    public var status: Status {
        var status = Status()
        status.phase = dormant ?? Phase(handset, isUnreachable: isUnreachable, hasBegun: hasBegun)
        status.device = membership?.credentials.device
        status.isConnected = dormant == nil && handset.followsOrder
        status.taskID = handset.job?.task.attempt.taskID
        status.progress = handset.job?.isWorking == true ? progress : nil
        status.reading = handset.reading
        status.history = history
        return status
    }

    /// How it is now, and after each change. Whoever falls behind misses the oldest.
    public func statuses() -> AsyncStream<Status> {
        let id = UUID()
        let (stream, continuation) = AsyncStream.makeStream(of: Status.self, bufferingPolicy: .bufferingNewest(64))
        observers[id] = continuation
        continuation.yield(status)
        return stream
    }

    /// Becomes a member. An invitation is good once.
    public func pair(with invitation: Invitation) async throws {
        guard membership == nil, !isPairing else { throw PhoneError.alreadyPaired }
        isPairing = true
        defer { isPairing = false }
        try store.removeAll()
        let keys = try Keys(at: Date())
        do {
            let bridge = try await Bridge.pair(invitation)
            let new = Membership(address: bridge.address, credentials: bridge.credentials, keys: keys)
            try store.keep(new)
            (membership, dormant, history) = (new, .asleep, [])
            publish()
        } catch Bridge.Problem.away(let detail) {
            throw PhoneError.unreachable(invitation.address, detail: detail)
        } catch Bridge.Problem.refused(let status, let name, _) {
            throw name.isEmpty
                ? PhoneError.unreachable(invitation.address, detail: "HTTP \(status)") : .invitationRefused
        }
    }

    /// Connects and takes tasks until `sleep()`. A phone that is not paired does nothing.
    public func start() {
        wake()
        isStarted = dormant == nil
    }

    /// Stops the program that runs and says goodbye, within three seconds. The bridge holds the phone's tasks.
    public func sleep() async {
        await fallAsleep(into: .asleep)
    }

    /// Takes tasks until none has come for a while, or until the calling task is cancelled; then it sleeps, unless it
    /// was started. This is what a background task runs.
    public func work(untilIdleFor patience: Duration = .seconds(30)) async {
        wake()
        lastBusy = .now
        while dormant == nil, !Task.isCancelled,
            handset.job?.isWorking == true || sending != nil || .now < lastBusy + patience
        {
            try? await Task.sleep(for: min(patience, .seconds(1)))
        }
        if !isStarted { await sleep() }
    }

    /// Replaces the folders that programs may read, from the next task on.
    public func setMounts(_ mounts: [String: URL]) throws {
        handset.profile.mounts = try Self.names(of: mounts)
        self.mounts = mounts
        if dormant == nil { handle(.beat) }
    }

    /// Asks the sensors now, and not only at the next heartbeat.
    public func readSensors() async {
        let reading = await sensors()
        handle(.felt(reading.plausible))
    }

    /// Forgets the membership, keys, history and unsent results. The app's own data stays.
    ///
    /// - Returns: Whether the bridge heard of it. If not, the phone is listed there until it is revoked.
    @discardableResult
    public func leave() async throws -> Bool {
        guard let bridge = membership?.bridge else { return true }
        try await forget(becoming: .unpaired)
        if (try? await bridge.leave()) != nil { return true }
        return await bridge.hasForgottenPhone()
    }

    private static func names(of mounts: [String: URL]) throws -> [String] {
        if let wrong = mounts.keys.first(where: { !$0.isIdentifier }) { throw PhoneError.invalidMountName(wrong) }
        return mounts.keys.sorted()
    }
}

// MARK: Awake and asleep

extension Phone {
    private func wake() {
        guard dormant != nil, let bridge = membership?.bridge else { return }
        (dormant, isUnreachable) = (nil, false)
        if handset.job == nil { store.removeFinished(lateAt: Date()) }
        renewKeys()
        loops = [Task { await stayConnected(to: bridge) }, Task { await beat() }]
        publish()
    }

    /// Changes all state before it waits, so that the phone may be started again meanwhile.
    private func fallAsleep(into phase: Phase) async {
        await stop(becoming: phase)?.close(within: .seconds(3))
    }

    /// Returns the connection, which has been given its goodbye.
    private func stop(becoming phase: Phase) -> Connection? {
        guard dormant == nil else { return nil }
        (dormant, isStarted) = (phase, false)
        for loop in loops { loop.cancel() }
        stopSending()
        handle(.sleeps)
        defer { connection = nil }
        return connection
    }

    private func forget(becoming phase: Phase) async throws {
        let last = stop(becoming: phase)
        (membership, dormant, history) = (nil, phase, [])
        handset = Handset(profile: handset.profile)
        let removal = Result { try store.removeAll() }
        publish()
        await last?.close()
        try removal.get()
    }

    private func beat() async {
        while (try? await Task.sleep(for: .seconds(10))) != nil {
            await readSensors()
            guard !Task.isCancelled else { return }
            renewKeys()
            handle(.beat)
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
                case .takenOver:  // to take the place back would go on for ever (PHONE-055)
                    connection = nil
                    return await fallAsleep(into: .replaced)
                }
            }
            guard !Task.isCancelled else { return }
            (connection, isUnreachable) = (nil, true)
            handle(.lost)
            if await bridge.hasForgottenPhone(), !Task.isCancelled { try? await forget(becoming: .removed) }
            let pause: Double = [1, 2, 4, 8, 15][min(failures, 4)]
            failures += 1
            try? await Task.sleep(for: .seconds(pause * Double.random(in: 0.75...1.25)))
        }
    }

    /// Keys that cannot be written down are not used: the next beat tries again.
    private func renewKeys() {
        if var renewed = membership, renewed.keys.needRenewal(at: Date()) {
            let oldest = renewed.keys.current.created
            do {
                renewed.keys = try Keys(renewing: renewed.keys, at: Date())
                try store.keep(renewed)
                membership = renewed
                store.removeCommitments(before: oldest)
            } catch {}
        }
        handset.profile.keys = membership?.keys.current.publicKeys
    }
}

// MARK: Effects

extension Phone {
    private var milliseconds: Double { started.duration(to: .now) / .milliseconds(1) }

    private var workshop: Workshop? {
        guard let membership else { return nil }
        let sums = PrivateSums(device: membership.credentials.device, keys: membership.keys, store: store)
        return Workshop(programs: programs, mounts: mounts, bridge: membership.bridge, store: store, sums: sums)
    }

    private func handle(_ event: Handset.Event) {
        for effect in handset.handle(event, at: milliseconds) {
            switch effect {
            case .say(let message):
                connection?.say(message)
            case .work(let task, let milliseconds):
                begin(task, seconds: milliseconds / 1000)
            case .halt:
                running?.cancel()
            case .handIn(let task):
                handIn(task)
            case .drop(let attempt):
                stopSending()
                store.remove(attempt)
            }
        }
        publish()
    }

    private func begin(_ task: PhoneTask, seconds: Double) {
        guard let news = workshop?.work(on: task, seconds: seconds) else { return }
        (hasBegun, progress) = (false, nil)
        running = Task {
            for await work in news where !Task.isCancelled { hear(work, of: task) }
        }
    }

    private func hear(_ work: Handset.Work, of task: PhoneTask) {
        if handset.followsOrder { lastBusy = .now }
        switch work {
        case .began:
            hasBegun = true
        case .progressed(let latest):
            progress = latest
            // That of a sum stays here (SUM-044); other progress goes out once a second.
            guard task.sum == nil, milliseconds - progressTold >= 1000 else { return publish() }
            progressTold = milliseconds
        case .ended(let outcome) where outcome.reason != nil || task.allOutputs.isEmpty:
            record(task, byteCount: 0, failure: outcome.reason)
        default:
            break
        }
        handle(.work(task.attempt, work))
    }

    private func handIn(_ task: PhoneTask) {
        guard sending == nil, let workshop else { return }
        sending = Task {
            let (news, byteCount) = await workshop.handIn(task)
            if case .refused(let failure) = news {
                record(task, byteCount: byteCount, failure: failure.reason)
            } else if case .handedIn = news {
                record(task, byteCount: byteCount, failure: nil)
            }
            guard !Task.isCancelled else { return publish() }
            sending = nil
            hear(news, of: task)
        }
    }

    private func stopSending() {
        sending?.cancel()
        sending = nil
    }

    /// Where the disk fails there is no answer, and the server asks again.
    private func answer(_ ask: Ask, on connection: Connection) {
        guard let sums = workshop?.sums else { return }
        lastBusy = .now
        Task.detached {
            if let answer = try? sums.answer(ask) { connection.say(.answer(answer)) }
        }
    }

    private func record(_ task: PhoneTask, byteCount: Int, failure: Failure.Reason?) {
        guard membership != nil else { return }
        let record = Record(
            taskID: task.attempt.taskID, attempt: task.attempt.number, date: Date(), byteCount: byteCount,
            isMasked: task.sum != nil, failure: failure?.rawValue)
        history = [record] + history.filter { $0.id != record.id }.prefix(99)
        try? store.keep(history)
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
