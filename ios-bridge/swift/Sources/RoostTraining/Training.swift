import CRoostTraining
import Foundation
import Roost

extension Program {
    /// Roost's training guest, compiled natively. Its output is byte-identical to that of the WebAssembly build.
    public static let training: Program = {
        var program = Program(
            name: "the training guest", digest: String(cString: roost_training_digest()), main: roost_training_main)
        program.purposes["training"] = 5
        return program
    }()

    /// Returns the training guest with permission to send AUC histograms. They can reveal single samples, so ask the
    /// user first.
    public func allowingAUC() -> Program {
        var program = self
        program.purposes["auc"] = 1
        return program
    }
}
