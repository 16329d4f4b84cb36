import Foundation

#if canImport(UIKit) && os(iOS)
import Network
import UIKit
#endif

extension Reading {
    /// Reads this device's sensors. On platforms other than iOS, only the time of day is available.
    public static func current() async -> Reading {
        var reading = await power()
        reading.isMetered = await isNetworkMetered()
        let time = Calendar.current.dateComponents([.hour, .minute], from: Date())
        reading.localMinute = (time.hour ?? 0) * 60 + (time.minute ?? 0)
        return reading
    }

    #if canImport(UIKit) && os(iOS)
    @MainActor
    private static func power() -> Reading {
        let device = UIDevice.current
        device.isBatteryMonitoringEnabled = true
        var reading = Reading(isLowPowerModeEnabled: ProcessInfo.processInfo.isLowPowerModeEnabled)
        if device.batteryLevel >= 0 { reading.battery = (Double(device.batteryLevel) * 100).rounded() }
        if device.batteryState != .unknown { reading.isOnPower = device.batteryState != .unplugged }
        #if targetEnvironment(simulator)
        reading.isOnPower = true  // the simulator has no battery and would wait for a charger forever
        #endif
        switch ProcessInfo.processInfo.thermalState {
        case .nominal: reading.thermalState = "nominal"
        case .fair: reading.thermalState = "fair"
        case .serious: reading.thermalState = "serious"
        case .critical: reading.thermalState = "critical"
        @unknown default: break
        }
        return reading
    }

    /// Waits for a monitor's first path, because its `currentPath` is empty until then. Returns `nil` while offline.
    private static func isNetworkMetered() async -> Bool? {
        let (answers, continuation) = AsyncStream.makeStream(of: Bool?.self)
        let monitor = NWPathMonitor()
        monitor.pathUpdateHandler = { path in
            continuation.yield(path.status == .satisfied ? (path.isExpensive || path.isConstrained) : nil)
        }
        monitor.start(queue: .global(qos: .utility))
        defer { monitor.cancel() }
        for await answer in answers { return answer }
        return nil
    }
    #else
    private static func power() async -> Reading { Reading() }
    private static func isNetworkMetered() async -> Bool? { nil }
    #endif
}

extension State.Resources {
    static var current: Self {
        #if arch(arm64)
        let arch = "arm64"
        #elseif arch(x86_64)
        let arch = "x86_64"
        #else
        let arch = "unknown"
        #endif
        let process = ProcessInfo.processInfo
        return Self(cpus: process.activeProcessorCount, memoryMB: Int(process.physicalMemory >> 20), arch: arch)
    }
}

/// The hardware model and operating system that a phone reports.
enum Platform {
    /// The memory that a program may use if its task sets no fixed limit: half of the device's.
    static var programMemoryMB: Int { Int(ProcessInfo.processInfo.physicalMemory >> 21) }

    /// The model identifier, such as `iPhone16,2`. It is `nil` in the simulator and on platforms other than iOS.
    static var deviceModel: String? {
        #if os(iOS) && !targetEnvironment(simulator) && !targetEnvironment(macCatalyst)
        var system = utsname()
        guard uname(&system) == 0 else { return nil }
        return withUnsafeBytes(of: system.machine) { bytes in
            String(decoding: bytes.prefix(while: { $0 != 0 }), as: UTF8.self)
        }
        #else
        return nil
        #endif
    }

    /// The system's name and version, such as `iOS 18.5.0`. It is `nil` on platforms other than iOS.
    static var operatingSystem: String? {
        #if os(iOS) && !targetEnvironment(macCatalyst)
        let version = ProcessInfo.processInfo.operatingSystemVersion
        return "iOS \(version.majorVersion).\(version.minorVersion).\(version.patchVersion)"
        #else
        return nil
        #endif
    }
}
