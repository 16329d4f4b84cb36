"""The command line of `roost.hierarchy`, under the name that owners' program lists contain."""
