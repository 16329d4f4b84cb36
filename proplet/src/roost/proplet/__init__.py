"""The Linux device agent, which runs Wasm tasks in worker processes (specs/task-protocol.md).

Exception hierarchy::

    PropletError
    ├── ImageUnavailable    an image could not be fetched from its source
    ├── ImageRefused        an image exists, but this proplet will not run it
    ├── InputUnavailable    an input could not be fetched
    ├── MountUnknown        a task names a data mount that this device does not have
    ├── DataRefused         the device owner does not allow the access
    │   └── NotCounted      a mount's budget does not cover the task
    ├── NotSummed           an output cannot be contributed to a secure sum
    │   └── NotAddable      the output holds a value that is not a number, or is too large
    ├── OutOfTime           the deadline passed before the guest could start
    └── TaskStopped         the task was stopped while it was being prepared
"""
