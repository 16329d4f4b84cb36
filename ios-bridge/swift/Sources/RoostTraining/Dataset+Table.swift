import Foundation
import Roost

extension Dataset {
    /// Returns a message if an imported table lacks a column that the invitation asks for, or predicts another one.
    ///
    /// Experiments send no task to a phone with such a table, so only this check can tell its user. Call it before
    /// pairing, which uses the invitation up.
    ///
    /// - Parameter mounts: The directories that the app gives `Phone`, keyed by mount name.
    public static func findTableMismatch(in mounts: [String: URL], for invitation: Invitation) async throws -> String? {
        findTableMismatch(in: mounts, details: try await invitation.details() ?? "")
    }

    static func findTableMismatch(in mounts: [String: URL], details: String) -> String? {
        guard let request = try? JSONDecoder().decode(TableRequest.self, from: Data(details.utf8)),
            let file = mounts[request.dataset ?? "train"]?.appendingPathComponent("table.json"),
            let table = try? JSONDecoder().decode(TableColumns.self, from: Data(contentsOf: file))
        else { return nil }
        if table.output.name != request.target {
            return "This phone cannot take part: its table predicts \(table.output.name), but the model predicts "
                + "\(request.target). Import the table again with that label."
        }
        let present = Set(table.inputs.map(\.name) + (table.empty ?? []))
        let absent = request.columns.filter { !present.contains($0) }
        if absent.isEmpty { return nil }
        return "This phone cannot take part: its table has no column \(absent.joined(separator: ", ")). "
            + "Import a table with all of the model's columns."
    }
}

/// The table that an invitation's details ask for (PHONE-068).
private struct TableRequest: Decodable {
    let dataset: String?
    let columns: [String]
    let target: String
}

/// The column names in table.json.
private struct TableColumns: Decodable {
    struct Column: Decodable { let name: String }

    let inputs: [Column]
    let output: Column
    /// The columns without any value, which experiments accept.
    let empty: [String]?
}
