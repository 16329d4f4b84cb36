// Drives the example app's logic and the data preparation from tests/swift: one JSON request and one reply per line.
import Foundation
import Roost
import RoostApp
import RoostTraining

private struct Request: Decodable {
    struct Image: Decodable {
        let width, height: Int
        let rgb: [UInt8]
        let label: String

        var pixels: Pixels { get throws { try Pixels(width: width, height: height, rgb: rgb) } }
    }

    let action: String
    let link, model, folder: String?
    let images: [Image]?
    let columns: [String: [Double?]]?
    let times: [Double]?
    let labels: [String?]?
}

@main @MainActor
private enum Driver {
    static func main() async throws {
        let app = try PhotoApp(directory: URL(fileURLWithPath: CommandLine.arguments[1])) { Reading(isOnPower: true) }
        Task { await app.observe { _ in } }
        let lines = AsyncStream<String> { lines in
            Thread.detachNewThread {
                while let line = readLine() { lines.yield(line) }
                lines.finish()
            }
        }
        for await line in lines {
            let request = try JSONDecoder().decode(Request.self, from: Data(line.utf8))
            let reply: [String: String?]
            do {
                reply = try await request.action == "prepare" ? prepare(request) : perform(request, in: app)
            } catch {
                reply = ["error": error.localizedDescription]
            }
            FileHandle.standardOutput.write(try JSONEncoder().encode(reply) + [0x0A])
        }
    }

    static func perform(_ request: Request, in app: PhotoApp) async throws -> [String: String?] {
        let simple: [String: PhotoApp.Action] = ["accept": .accept, "activate": .activate, "leave": .leave]
        switch request.action {
        case "open": await app.send(.open(link: request.link!))
        case "add": for image in request.images! { await app.send(.add(try image.pixels, label: image.label)) }
        case "await-end": while !app.state.hasEnded { try await Task.sleep(nanoseconds: 20_000_000) }
        case "delete": await app.send(.delete(app.state.photos[0]))
        case "predict": await app.send(.predict(try request.images![0].pixels))
        default: await app.send(simple[request.action]!)
        }
        return ["error": app.state.error, "detail": app.state.summary.detail, "prediction": app.state.prediction]
    }

    /// Writes the dataset, and predicts from the first image or the newest window.
    static func prepare(_ request: Request) async throws -> [String: String?] {
        let model = try Model(contentsOf: URL(fileURLWithPath: request.model!))
        let folder = URL(fileURLWithPath: request.folder!)
        let result: Model.Prediction
        if let images = request.images {
            try Dataset(photos: images, for: model) { (try $0.pixels, $0.label) }.write(to: folder)
            result = try await model.predict(images[0].pixels)
        } else {
            let columns = request.columns!.mapValues { $0.map { $0 ?? .nan } }
            let series = try Series(columns: columns, times: request.times!, labels: request.labels)
            try Dataset(series: series, for: model).write(to: folder)
            result = try await model.predict(series)
        }
        let numbers = result.probabilities + result.values + [result.anomalyScore].compactMap { $0 }
        return ["label": result.labels.first, "numbers": "\(numbers)"]
    }
}
