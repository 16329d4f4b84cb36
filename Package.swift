// swift-tools-version: 5.9
// The Swift SDK for iOS apps (docs/guides/devices/swift.md). This file is at the repository root because SwiftPM
// looks nowhere else, and because the C targets include client-wasm/guest and libs/tasks/masks.
import PackageDescription

let sources = "ios-bridge/swift/Sources"

let package = Package(
    name: "Roost",
    platforms: [.iOS(.v15), .macOS(.v12)],
    products: [
        .library(name: "Roost", targets: ["Roost"]),
        .library(name: "RoostTraining", targets: ["RoostTraining"]),
        .library(name: "RoostApp", targets: ["RoostApp"]),
        .executable(name: "roost-phone", targets: ["RoostPhone"]),
    ],
    targets: [
        .target(name: "Roost", dependencies: ["CRoost"], path: "\(sources)/Roost"),
        .target(name: "RoostTraining", dependencies: ["Roost", "CRoostTraining"], path: "\(sources)/RoostTraining"),
        .target(name: "RoostApp", dependencies: ["Roost", "RoostTraining"], path: "\(sources)/RoostApp"),
        .executableTarget(name: "RoostPhone", dependencies: ["Roost", "RoostTraining"], path: "\(sources)/RoostPhone"),
        .executableTarget(name: "AppDriver", dependencies: ["RoostApp"], path: "ios-bridge/swift/Tests/AppDriver"),
        .target(name: "CRoost", path: "\(sources)/CRoost"),
        .target(name: "CRoostTraining", dependencies: ["CRoost"], path: "\(sources)/CRoostTraining"),
        .testTarget(
            name: "RoostTests", dependencies: ["Roost", "RoostTraining", "RoostApp"],
            path: "ios-bridge/swift/Tests/RoostTests"),
    ]
)

// Apple platforms use CryptoKit instead.
#if os(Linux)
package.targets[0].dependencies.append("CRoostOpenSSL")
package.targets.append(.systemLibrary(name: "CRoostOpenSSL", path: "\(sources)/CRoostOpenSSL"))
#endif
