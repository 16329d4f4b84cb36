"""The diagnostic checks of `roost doctor`, grouped into modules by subject."""
