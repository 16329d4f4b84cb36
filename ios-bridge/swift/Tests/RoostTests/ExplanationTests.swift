import Foundation
import RoostApp
import XCTest

@testable import Roost
@testable import RoostTraining

/// A phone that cannot take part tells its user why (PHONE-098).
final class ExplanationTests: XCTestCase {
    private let failed = Outcome(
        reason: .exitCode, message: "it ended with exit code 2", errorTail: "reading\nthe table has no column age")

    func testStatusExplainsAFailureUntilATaskSucceeds() throws {
        let directory = try makeFolder().appendingPathComponent("copy")
        let recorded = repository.appendingPathComponent("tests/upgrade/swift/state-3")
        try FileManager.default.copyItem(at: recorded, to: directory)
        var status = Phone.Status()
        status.history = Array(try Store(directory: directory).history().reversed())
        status.taskID = status.history.first?.taskID
        for phase in [Phone.Phase.failed(reason: "exit_code"), .waiting] {
            status.phase = phase
            XCTAssertEqual(status.summary.detail, "The program stopped with an error: the table has no column age")
        }
        status.history.reverse()
        XCTAssertEqual(status.summary.headline, "Waiting for a round")
    }

    func testExplanationOfASecureSumStaysOnThePhone() throws {
        let outcome = failed.withoutDetails
        XCTAssertEqual(outcome.explanation, "the table has no column age")
        XCTAssertFalse(String(decoding: try JSONEncoder().encode(outcome), as: UTF8.self).contains("column"))
        XCTAssertNil(Outcome(exitCode: 0, errorTail: "a warning").explanation)
    }

    func testTableIsCheckedAgainstTheInvitation() throws {
        let folder = try makeFolder()
        try Data(#"{"inputs":[{"name":"age"}],"output":{"name":"sick"},"empty":["dose"]}"#.utf8)
            .write(to: folder.appendingPathComponent("table.json"))
        func problem(_ details: String) -> String {
            Dataset.findTableMismatch(in: ["train": folder], details: details) ?? ""
        }
        XCTAssertTrue(problem(#"{"columns":["age","weight"],"target":"sick"}"#).contains("has no column weight."))
        XCTAssertTrue(problem(#"{"columns":["age"],"target":"cost"}"#).contains("the model predicts cost"))
        for details in [#"{"columns":["age","dose"],"target":"sick"}"#, #"{"kind":"image"}"#, ""] {
            XCTAssertEqual(problem(details), "")
        }
    }
}
