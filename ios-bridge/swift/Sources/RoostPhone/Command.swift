import Foundation
import Roost
import RoostTraining

private let usage = """
    Usage: roost-phone [--state DIR] [--mount NAME=DIR]... [LINK]

    Simulate an app that uses the Swift SDK. LINK is from `roost phone invite` and is needed only once.

      --state DIR       Directory for the phone's state. [default: roost-phone]
      --mount NAME=DIR  Directory that programs may read, such as train=data/train.

    Prints each phase. Type these commands on standard input to simulate the user and the system:

      sleep, start, leave
      work SECONDS      Run as a background task: wake up, then sleep after SECONDS without a task.
      {"battery": 15}   Set the sensor reading. [initially: {"on_power": true}]
    """

private struct UsageError: LocalizedError {
    let errorDescription: String?
}

private actor Sensors {
    private(set) var reading = Reading(isOnPower: true)

    func set(_ new: Reading) { reading = new }
}

private struct Options {
    var state = URL(fileURLWithPath: "roost-phone")
    var mounts: [String: URL] = [:]
    var invitation: Invitation?

    init(_ arguments: [String]) throws {
        var rest = arguments[...]
        while let argument = rest.popFirst() {
            if argument == "--state", let path = rest.popFirst() {
                state = URL(fileURLWithPath: path)
            } else if argument == "--mount", let pair = rest.popFirst()?.split(separator: "=", maxSplits: 1),
                pair.count == 2
            {
                guard (try? FileManager.default.contentsOfDirectory(atPath: String(pair[1]))) != nil else {
                    throw UsageError(errorDescription: "\(pair[1]) is not a readable directory.")
                }
                mounts[String(pair[0])] = URL(fileURLWithPath: String(pair[1]))
            } else if argument.hasPrefix("-") || invitation != nil {
                throw UsageError(errorDescription: "Unexpected argument \(argument). See roost-phone --help.")
            } else {
                invitation = try Invitation(link: argument)
            }
        }
    }
}

/// The `roost-phone` command, which simulates a phone in a terminal.
@main
private enum Command {
    static func main() async {
        let arguments = Array(CommandLine.arguments.dropFirst())
        if arguments.contains("--help") { return printLine(usage) }
        do {
            try await run(Options(arguments))
        } catch {
            printError(error)
            terminate(1)
        }
    }

    static func run(_ options: Options) async throws {
        let sensors = Sensors()
        let phone = try Phone(
            directory: options.state, app: "roost-phone 0.7.0", programs: [.training], mounts: options.mounts
        ) {
            await sensors.reading
        }
        if let invitation = options.invitation {
            if let problem = try? await Dataset.findTableMismatch(in: options.mounts, for: invitation) {
                printLine("warning: \(problem)")
            }
            try await phone.pair(with: invitation)
        }
        guard await phone.status.device != nil else {
            throw UsageError(
                errorDescription: "This phone is not paired. Pass the link from `roost phone invite NAME`.")
        }
        await phone.start()
        Task {
            for await line in input() {
                do { try await execute(line, phone, sensors) } catch { printError(error) }
            }
        }
        var last = ""
        for await status in await phone.statuses() {
            let line = describe(status)
            if line != last { printLine(line) }
            last = line
            if status.phase == .removed {
                throw UsageError(errorDescription: "This phone was revoked. It needs a new invitation.")
            }
        }
    }

    static func execute(_ line: String, _ phone: Phone, _ sensors: Sensors) async throws {
        if line == "start" {
            await phone.start()
        } else if line == "sleep" {
            await phone.sleep()
        } else if line == "quit" {
            await phone.sleep()
            terminate(0)
        } else if line == "leave" {
            printLine(
                try await phone.leave()
                    ? "left" : "left; Roost is unreachable and will list this phone until it is revoked")
            terminate(0)
        } else if line.hasPrefix("work "), let seconds = UInt16(line.dropFirst(5)) {
            Task { await phone.work(idleSeconds: Double(seconds)) }
        } else if let reading = try? JSONDecoder().decode(Reading.self, from: Data(line.utf8)) {
            await sensors.set(reading)
            await phone.readSensors()
        } else {
            throw UsageError(errorDescription: "Unknown command “\(line)”. See roost-phone --help.")
        }
    }

    /// Streams the lines of standard input, and `quit` on Ctrl-C or SIGTERM.
    static func input() -> AsyncStream<String> {
        AsyncStream { lines in
            Thread.detachNewThread {
                let sources = [SIGINT, SIGTERM].map { number in
                    signal(number, SIG_IGN)
                    let source = DispatchSource.makeSignalSource(signal: number)
                    source.setEventHandler { lines.yield("quit") }
                    source.resume()
                    return source
                }
                while let line = readLine() { lines.yield(line) }
                withExtendedLifetime(sources) { Thread.sleep(until: .distantFuture) }
            }
        }
    }

    static func describe(_ status: Phone.Status) -> String {
        switch status.phase {
        case .resting(let reason): "resting \(reason)"
        case .failed(let reason):
            "failed \(status.taskID ?? "") \(reason)" + (status.history.first?.explanation.map { ": \($0)" } ?? "")
        case .fetching, .working, .sending, .sent: "\(status.phase) \(status.taskID ?? "")"
        default: "\(status.phase)"
        }
    }

    /// Uses `_exit`, because `exit` would block on the thread that reads standard input.
    static func terminate(_ code: Int32) -> Never { _exit(code) }

    static func printLine(_ line: String) {
        FileHandle.standardOutput.write(Data("\(line)\n".utf8))
    }

    static func printError(_ error: any Error) {
        FileHandle.standardError.write(Data("error: \(error.localizedDescription)\n".utf8))
    }
}
