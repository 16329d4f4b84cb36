"""The Linux device agent, which runs Wasm tasks in worker processes.

Exception hierarchy::

    PropletError
    ├── ImageUnavailableError     an image could not be fetched from its source
    ├── ImageRefusedError         an image exists, but this proplet will not run it
    │   └── ProjectWithdrawnError the owner withdrew the project's approval
    ├── InputUnavailableError     an input could not be fetched
    ├── UnknownMountError         a task names a data mount that this device does not have
    ├── DataRefusedError          the device owner does not allow the access
    │   ├── MissingConsentError   the terms do not cover the task, but the owner could approve it
    │   ├── ProgramRefusedError   the program refused the task on the owner's behalf
    │   ├── ConsentNeededError    the task waits for the owner's approval
    │   ├── ConsentWithdrawnError the owner withdrew or rejected that consent
    │   └── PrivacyBudgetError    a mount's budget does not cover the task
    ├── SecureSumError            an output cannot be contributed to a secure sum
    │   └── InvalidSumValueError  a value is not a number, or is too large
    ├── DeadlineExceededError     the deadline passed before the guest could start
    └── TaskStoppedError          the task was stopped while it was being prepared
"""
