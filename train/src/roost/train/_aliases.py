"""The old names of this package's public modules, classes, functions and methods.

Programs written for earlier releases still use them. Add an entry for every public rename.
"""

from typing import Final

from roost.train._alias_hook import Aliases

# Compatibility: 0.2.0
_MODULES: Final = {
    "ahead": "project.preload",
    "beginning": "task_setup",
    "exchange": "updates.tensor_exchange",
    "files": "weights.model_files",
    "finalizers": "process.exit_cleanup",
    "joining": "project.script_analysis",
    "kept_layers": "updates.local_tensors",
    "labels": "datasets.label_statistics",
    "largest": "updates.topk",
    "layers": "frameworks.keras_flax",
    "loading": "frameworks.model_loading",
    "measured": "frameworks.running_stats",
    "models": "frameworks.model_detection",
    "outdated": "process.module_changes",
    "owners": "diagnostics.reference_check",
    "parts": "datasets.partitioning",
    "printing": "output.progress_output",
    "private_steps": "dp.dp_sgd",
    "probe_modes": "dp.dp_probe_modes",
    "probe_rows": "dp.dp_probe_rows",
    "probe_steps": "dp.dp_probe_steps",
    "repeats": "diagnostics.repeat_detection",
    "row_independence": "dp.dp_row_independence",
    "sample_gradients": "dp.per_sample_gradients",
    "silence": "output.output_suppression",
    "sources": "project.project_imports",
    "states": "checkpoints.checkpoint_state",
    "totals": "updates.secure_aggregation",
    "unchanged": "diagnostics.unchanged_parameters",
    "variables": "frameworks.model_binding",
}
# Compatibility: 0.3.0, also for `stored_sources` below.
_MOVED: Final = {
    "checkpoints": (
        "checkpoint_file", "checkpoint_pickle", "checkpoint_state",
    ),
    "datasets": (
        "label_statistics", "partitioning", "people",
    ),
    "diagnostics": (
        "reference_check", "repeat_detection", "reseed_detection", "shard_agreement",
        "unchanged_parameters",
    ),
    "dp": (
        "dp_probe_modes", "dp_probe_rows", "dp_probe_steps", "dp_row_independence", "dp_sgd",
        "per_sample_gradients", "private_round",
    ),
    "frameworks": (
        "arrays", "base_model", "hugging_face", "keras_flax", "model", "model_binding",
        "model_detection", "model_loading", "peft_adapters", "pytorch", "pytrees", "running_stats",
        "scikit", "torch_tensors",
    ),
    "output": (
        "output_suppression", "progress_output",
    ),
    "process": (
        "debugging", "exit_cleanup", "module_changes", "restart", "setup_files", "setup_inputs",
    ),
    "project": (
        "preload", "project_imports", "project_sources", "provenance", "script_analysis",
        "source_snapshots",
    ),
    "simulated": (
        "caching", "call_fingerprint", "client_access", "fork_server", "huge_pages", "loaded_fork",
    ),
    "updates": (
        "local_tensors", "quantization", "secure_aggregation", "tensor_exchange", "topk",
    ),
    "weights": (
        "ancestry", "base_verification", "dtypes", "initial_model", "model_files", "stored_tensors",
        "tensors", "writeback",
    ),
}  # fmt: skip
"""The modules of each subpackage that were released at the top level."""
_MODULES.update({name: f"{group}.{name}" for group, names in _MOVED.items() for name in names})
_MODULES["stored_sources"] = "project.project_sources"
# Compatibility: 0.2.0
_NAMES: Final = {
    "frameworks.arrays": {"read": "to_numpy", "written": "assign_array"},
    "checkpoints.checkpoint_file": {"training_of": "training_run_digest"},
    "checkpoints.checkpoint_state": {
        "State": "StateAccessors",
        "generators": "random_generator_states",
    },
    "dp.dp_row_independence": {"RowIndependence": "RowIndependenceCheck"},
    "dp.dp_sgd": {
        "OTHERWISE": "UNTRACKED_CHANGE_MESSAGE",
        "Steps": "DpSgdSteps",
        "check_possible": "check_dp_supported",
        "rows_of": "loader_indices",
    },
    "epochs": {"go_through": "iterate_epochs"},
    "errors": {
        "Misused": "UsageError",
        "NotAModel": "InvalidModelError",
        "NotFinite": "NonFiniteError",
        "WrongModel": "ModelMismatchError",
    },
    "process.exit_cleanup": {"run_finalizers": "finalize_objects_since_fork"},
    "updates.local_tensors": {"Kept": "LocalTensors", "kept_folder": "local_tensors_folder"},
    "frameworks.model": {
        "Model.faults": "diagnose_unchanged",
        "Model.measured": "evaluation_context",
    },
    "frameworks.model_binding": {
        "ModelVariableBinding.now": "current",
        "ModelVariableBinding.put": "rebind",
        "Place": "ModelVariableBinding",
        "caller": "caller_frame",
    },
    "frameworks.model_detection": {"is_module": "is_torch_module"},
    "process.module_changes": {"LoadedFiles": "ModuleChangeDetector"},
    "output.output_suppression": {
        "OutputSuppressor.end_for_errors": "restore_stderr",
        "SILENCE": "OUTPUT_SUPPRESSOR",
        "Silence": "OutputSuppressor",
    },
    "participation": {
        "Measure": "EvaluateFunction",
        "Participation.give_first_model": "submit_initial_model",
        "Participation.give_measurement": "submit_evaluation",
        "Participation.go_on_with": "replace_model",
        "Participation.hand_in": "submit_update",
        "Participation.measure_base": "evaluate_base",
        "Participation.travelling": "shared_tensors",
        "measure": "run_evaluation",
    },
    "datasets.partitioning": {
        "Part": "Subset",
        "parse_part": "parse_shard",
        "take_part": "iid_partition",
        "take_unlike_part": "dirichlet_partition",
    },
    "dp.per_sample_gradients": {"ONE_BATCH": "ONE_BATCH_MESSAGE"},
    "project.preload": {
        "ImportRecorder.repeat": "replay",
        "ImportRecorder.tell": "record",
        "Imports": "ImportRecorder",
        "import_ahead": "preload_imports",
        "is_spoilt": "is_fork_unsafe",
    },
    "privacy": {
        "DpSgdSettings.count": "noisy_count",
        "DpSgdSettings.draw": "sample_rows",
        "LINE": "PRIVATE_LOADER_SNIPPET",
        "NAME": "DP_SGD",
        "Privacy": "DpSgdSettings",
        "normal": "secure_normal",
        "not_private": "not_private_message",
    },
    "dp.private_round": {
        "Batches": "PrivateLoader",
        "PrivateParticipation.give_measurement": "submit_evaluation",
        "PrivateParticipation.hand_in": "submit_update",
        "PrivateParticipation.measure_base": "evaluate_base",
    },
    "output.progress_output": {
        "Complaints": "TrackedStderr",
        "Printing": "ProgressStdout",
        "ProgressStdout.take_warnings": "capture_warnings",
        "count": "report_counters",
    },
    "project.project_imports": {"Project": "ScriptProject", "imported": "imported_modules"},
    "frameworks.pytorch": {
        "TorchModel.faults": "diagnose_unchanged",
        "TorchModel.measured": "evaluation_context",
    },
    "frameworks.pytrees": {"Put": "Rebind", "PytreeModel.faults": "diagnose_unchanged"},
    "diagnostics.reference_check": {"is_nobodys": "is_unreferenced"},
    "diagnostics.repeat_detection": {
        "RepeatDetector.has": "record_and_compare",
        "Repeats": "RepeatDetector",
    },
    "frameworks.running_stats": {"is_measured": "is_running_stat"},
    "frameworks.scikit": {
        "check_goes_on": "check_warm_start",
        "is_fresh": "is_unfitted",
        "leave": "restore_partial_fit",
        "when_fitted": "on_first_fit",
    },
    "project.script_analysis": {"LINES": "INTEGRATION_HINT", "may_join": "may_join_round"},
    "updates.secure_aggregation": {
        "Contribution": "SecureAggregationInput",
        "share_of": "compact_weight",
    },
    "steps": {"METRIC": "STEPS_METRIC", "Steps": "StepBudget"},
    "tasks": {
        "Control": "NextTaskSocket",
        "NextTaskSocket.pass_on": "make_inheritable",
        "Task.is_asked": "is_cost_query",
        "Task.measures": "is_evaluation",
        "Task.wants_first": "wants_initial_model",
        "TaskSource.are_given": "has_tasks",
        "Tasks": "TaskSource",
    },
    "updates.tensor_exchange": {
        "LESS": "ROUNDING_MARGIN",
        "check_first": "check_initial_model",
        "check_fit": "check_shapes_match",
        "differences": "quantize_deltas",
        "digest_of": "classes_digest",
        "in_types_of": "cast_to_base_dtypes",
        "named_once": "deduplicate_tied",
        "reaches_border": "is_f16_saturated",
        "travelling": "shared_tensors",
    },
    "updates.topk": {"Largest": "TopKUpdate", "Rest": "ResidualStore", "largest": "encode_top_k"},
    "tracebacks": {"show": "print_script_traceback"},
    "trainer": {
        "Settings.check_heeded": "check_algorithm_settings_read",
        "Trainer.go_on_with": "replace_model",
    },
    "diagnostics.unchanged_parameters": {
        "ANOTHER": "OTHER_MODEL_HINT",
        "Faults": "UnchangedDiagnosis",
        "RESUMED": "RESUMED_HINT",
        "in_words": "format_names",
        "unchanged": "find_unchanged",
    },
}

ALIASES: Final = Aliases("roost.train", _MODULES, _NAMES)
