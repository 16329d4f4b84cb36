"""`make changed`: the static checks and the tests that a change affects, within five minutes."""
