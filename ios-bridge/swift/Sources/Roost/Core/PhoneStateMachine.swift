/// The phone's protocol state machine (PHONE-010 to PHONE-019). It has no clock and does no I/O: each event carries its
/// time in milliseconds, and produces an ordered list of effects for the caller to perform.
struct PhoneStateMachine: Sendable {
    enum Event: Sendable {
        case connected(id: String)
        case disconnected
        case willSleep
        case heartbeat
        case sensorsRead(Reading)
        case order(DesiredState)
        case work(Attempt, TaskEvent)
    }

    /// An event in the life of a task attempt.
    enum TaskEvent: Sendable {
        case downloading(bytesLeft: Int)
        case started
        case progressed(JSON)
        case completed(Outcome)
        case uploaded
        /// The bridge was unreachable. The next heartbeat or connection retries the upload.
        case uploadDeferred
        case obsolete
        /// The outputs were permanently rejected.
        case refused(Failure)
    }

    enum Effect: Sendable {
        case send(Message)
        case work(PhoneTask, milliseconds: Double)
        case halt(Attempt)
        case upload(PhoneTask)
        case drop(Attempt)
    }

    enum Stage: Sendable {
        case paused
        case working
        case uploading(Outcome)
        case completed(Outcome)
    }

    struct Job: Sendable {
        let task: PhoneTask
        let deadline: Double
        var stage = Stage.paused

        var isWorking: Bool {
            if case .working = stage { true } else { false }
        }
    }

    /// The static part of the phone's state message. The state machine adds the connection, sensor reading, desired
    /// state ID and current attempt.
    var profile: State
    private(set) var job: Job?
    private(set) var reading = Reading()
    private var readingTime = 0.0
    private var connectionID: String?
    private var order: DesiredState?
    private var policy = PowerPolicy()
    private var localVerdict = Verdict(readiness: .standby, reason: "not_charging")
    private var now = 0.0
    private var effects: [Effect] = []

    init(profile: State) {
        self.profile = profile
    }

    /// Whether the desired state has been received on the current connection.
    var isSynchronized: Bool { connectionID != nil && order != nil }

    /// The verdict to show to the user. The bridge's verdict is ignored while disconnected, because it is stale.
    var verdict: Verdict { localVerdict.shown(beside: isSynchronized ? order?.verdict : nil) }

    /// The reason work is paused, or `nil` if it may run.
    var pause: String? { order?.pause ?? (localVerdict.readiness == .paused ? localVerdict.reason : nil) }

    mutating func handle(_ event: Event, at time: Double) -> [Effect] {
        (now, effects) = (time, [])
        switch event {
        case .connected(let id):
            (connectionID, order) = (id, nil)
            resendState()
        case .disconnected:
            connectionID = nil
        case .willSleep:
            halt(because: "asleep")
            if let connectionID { send(.asleep(connectionID: connectionID)) }
            connectionID = nil
        case .heartbeat:
            resendState()
        case .sensorsRead(let new):
            reading.manualAgeSeconds = new.manualAgeSeconds  // a change in age alone is not reported
            let hasChanged = new != reading
            policy.record(new, at: now)
            (reading, readingTime) = (new, now)
            if hasChanged { sendState() }
        case .order(let new):
            apply(new)
        case .work(let attempt, let work):
            if let job, job.task.attempt == attempt { advance(job, by: work) }
        }
        reconcile()
        return effects
    }

    private mutating func apply(_ new: DesiredState) {
        if job?.task.attempt != new.task?.attempt {
            releaseJob()
            job = new.task.map { Job(task: $0, deadline: now + $0.remainingSeconds * 1000) }
        }
        let hasChanged = new.id != order?.id
        order = new
        if hasChanged { resendState() }
    }

    private mutating func advance(_ current: Job, by work: TaskEvent) {
        switch (current.stage, work) {
        case (.working, .started):
            report(.running)
        case (.working, .progressed(let progress)):
            report(.progress(progress))
        case (.working, .completed(let outcome)) where outcome.reason == nil && !current.task.allOutputs.isEmpty:
            job?.stage = .uploading(outcome)
            effects.append(.upload(current.task))
        case (.working, .completed(let outcome)), (.uploading(let outcome), .uploaded):
            complete(outcome)
        case (.uploading(let outcome), .refused(let failure)):
            complete(Outcome(reason: failure.reason, message: failure.message, usage: outcome.usage))
        case (.uploading, .obsolete):
            releaseJob()
        default:
            break  // a duplicate, or an event from a guest that was stopped
        }
    }

    /// Starts, pauses or drops the job according to the desired state, the power policy and the deadline.
    private mutating func reconcile() {
        localVerdict = policy.evaluate(at: now)
        guard let current = job else { return }
        if now >= current.deadline {
            releaseJob()
        } else if let pause {
            halt(because: pause)
        } else if case .paused = current.stage, isSynchronized {
            job?.stage = .working
            effects.append(.work(current.task, milliseconds: (current.deadline - now).rounded()))
        }
    }

    private mutating func complete(_ outcome: Outcome) {
        job?.stage = .completed(outcome)
        report(.completed(outcome))
    }

    private mutating func halt(because reason: String) {
        guard let current = job, current.isWorking else { return }
        job?.stage = .paused
        effects.append(.halt(current.task.attempt))
        report(.paused(reason: reason))
    }

    private mutating func releaseJob() {
        guard let current = job else { return }
        if current.isWorking { effects.append(.halt(current.task.attempt)) }
        effects.append(.drop(current.task.attempt))
        job = nil
    }

    /// Sends the state, and retries any upload or final report that the bridge has not acknowledged yet.
    private mutating func resendState() {
        sendState()
        guard let current = job else { return }
        if case .uploading = current.stage { effects.append(.upload(current.task)) }
        if case .completed(let outcome) = current.stage { report(.completed(outcome)) }
    }

    private mutating func sendState() {
        var state = profile
        (state.connectionID, state.orderID, state.holding) = (connectionID, order?.id, job?.task.attempt)
        state.reading = reading
        state.reading.manualAgeSeconds = reading.manualAgeSeconds.map {
            min($0 + (now - readingTime) / 1000, secondsPerWeek)
        }
        send(.state(state))
    }

    private mutating func report(_ update: Report.Update) {
        if let job { send(.report(Report(attempt: job.task.attempt, update: update))) }
    }

    /// Messages are dropped while disconnected; the state sent after reconnecting supersedes them.
    private mutating func send(_ message: Message) {
        if connectionID != nil { effects.append(.send(message)) }
    }
}
