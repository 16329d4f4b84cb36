/// A snapshot of the phone's sensors. Unknown values are `nil`.
public struct Reading: Codable, Equatable, Sendable {
    /// The battery level in percent, from 0 to 100.
    public var battery: Double?
    /// Whether the phone is connected to power, either charging or full.
    public var isOnPower: Bool?
    public var isLowPowerModeEnabled: Bool?
    /// `nominal`, `fair`, `serious` or `critical`.
    public var thermalState: String?
    /// Minutes since midnight, local time.
    public var localMinute: Int?
    /// Whether the network is expensive or constrained, such as mobile data or Low Data Mode.
    public var isMetered: Bool?
    /// Seconds since the user entered `isOnPower` manually; `nil` if it was measured.
    var manualAgeSeconds: Double?

    public init(
        battery: Double? = nil, isOnPower: Bool? = nil, isLowPowerModeEnabled: Bool? = nil,
        thermalState: String? = nil, localMinute: Int? = nil, isMetered: Bool? = nil
    ) {
        self.battery = battery
        self.isOnPower = isOnPower
        self.isLowPowerModeEnabled = isLowPowerModeEnabled
        self.thermalState = thermalState
        self.localMinute = localMinute
        self.isMetered = isMetered
    }

    /// The reading with out-of-range values removed, because the bridge would reject the whole state message.
    var sanitized: Reading {
        var reading = self
        if let battery, !(0...100).contains(battery) { reading.battery = nil }
        if let localMinute, !(0..<1440).contains(localMinute) { reading.localMinute = nil }
        if thermalState?.isIdentifier == false { reading.thermalState = nil }
        return reading
    }

    enum CodingKeys: String, CodingKey {
        case battery
        case isOnPower = "on_power"
        case isLowPowerModeEnabled = "low_power"
        case thermalState = "thermal"
        case localMinute = "local_minute"
        case isMetered = "metered"
        case manualAgeSeconds = "said_s"
    }
}

/// Whether a phone may work, and why.
struct Verdict: Equatable, Sendable {
    enum Readiness: String, Sendable {
        case preferred, eligible, standby, paused
    }

    let readiness: Readiness
    let reason: String

    /// Chooses the verdict to display: a local pause takes precedence, then the bridge's verdict (PHONE-028).
    func shown(beside remote: Verdict?) -> Verdict {
        readiness == .paused ? self : remote ?? self
    }
}

/// Decides whether to work from battery, power and thermal state (PHONE-020 to PHONE-027). Times are in milliseconds.
struct PowerPolicy: Sendable {
    private struct Sensor<Value: Equatable & Sendable>: Sendable {
        var value: Value?
        var updatedAt = 0.0
        var since = -Double.infinity

        /// Records a value, unless it predates the current one. Repeating an old value does not make it newer.
        mutating func record(_ new: Value?, at now: Double, age: Double = 0) {
            guard let new else { return }
            let begin = new == value ? max(now - age, since) : now - age
            if begin >= since { (value, updatedAt, since) = (new, now, begin) }
        }

        subscript(now: Double) -> Value? { now - updatedAt < 15 * 60_000 ? value : nil }
    }

    private var battery = Sensor<Double>()
    private var isOnPower = Sensor<Bool>()
    private var isLowPowerModeEnabled = Sensor<Bool>()
    private var thermalState = Sensor<String>()
    private var localMinute = Sensor<Int>()
    private var isMetered = Sensor<Bool>()
    private var isBatteryLow = false

    mutating func record(_ reading: Reading, at now: Double) {
        battery.record(reading.battery, at: now)
        isOnPower.record(reading.isOnPower, at: now, age: (reading.manualAgeSeconds ?? 0) * 1000)
        isLowPowerModeEnabled.record(reading.isLowPowerModeEnabled, at: now)
        thermalState.record(reading.thermalState, at: now)
        localMinute.record(reading.localMinute, at: now)
        isMetered.record(reading.isMetered, at: now)
    }

    mutating func evaluate(at now: Double) -> Verdict {
        let charge = battery[now]
        if let charge { isBatteryLow = charge < (isBatteryLow ? 25 : 20) }
        if ["serious", "critical"].contains(thermalState[now]) { return Verdict(readiness: .paused, reason: "heat") }
        if isLowPowerModeEnabled[now] == true { return Verdict(readiness: .paused, reason: "low_power") }
        if charge != nil && isBatteryLow { return Verdict(readiness: .paused, reason: "low_battery") }
        if isMetered[now] == true { return Verdict(readiness: .standby, reason: "metered") }
        if isOnPower[now] == true {
            return isNight(at: now)
                ? Verdict(readiness: .preferred, reason: "charging_at_night")
                : Verdict(readiness: .eligible, reason: "charging")
        }
        if let charge, charge > 50 { return Verdict(readiness: .eligible, reason: "good_battery") }
        return Verdict(readiness: .standby, reason: "not_charging")
    }

    private func isNight(at now: Double) -> Bool {
        guard let updatedAt = localMinute[now] else { return false }
        let minutes = Double(updatedAt) + (now - localMinute.updatedAt) / 60_000
        let hour = (minutes / 60).truncatingRemainder(dividingBy: 24)
        return hour >= 22 || hour < 6
    }
}
