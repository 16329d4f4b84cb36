"""The task lifecycle shared by task agents: the proplet on a device, and the bridge for a phone.

=============  =====================================================
``task``       the state and key of a task that an agent holds
``events``     task events and their triggers
``effects``    effects common to all agents
``requests``   decoding of the manager's requests
``reports``    status reports to the manager
``lifecycle``  state transitions, from success or failure to removal
=============  =====================================================

Each agent adds the transitions that occur before the program exits. The package is pure: it
uses no clock and no I/O.
"""
