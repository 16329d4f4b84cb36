"""The detection of the faults that the manager can see end (WIRE-100 ff.)."""
