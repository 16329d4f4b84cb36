"""The checks that apply to a machine, in the order in which they run."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from itertools import chain

from roost.doctor import (
    broker,
    cluster,
    connectivity,
    enrolled_device,
    host_checks,
    models_and_backups,
    object_store,
    programs_and_mounts,
    public_url,
    service_health,
    service_logs,
    shell_env,
    standby,
)
from roost.doctor.finding import Finding, run_checks
from roost.proplet.file_names import PROGRAMS_FILE_NAME
from roost.site.context import SiteContext


def diagnose(call: SiteContext) -> Iterator[Finding]:
    """Check this machine and its Roost, and yield each finding as soon as it is known."""
    reported: list[Finding] = []
    with shell_env.use_site_environment(call) as shell_findings:
        for finding in chain(shell_findings, _run_checks(call, reported)):
            yield finding
            reported.append(finding)


def _run_checks(call: SiteContext, reported: Sequence[Finding]) -> Iterator[Finding]:
    """Run all diagnostic checks, the log checks last so that they skip problems already found."""
    device = enrolled_device.find_enrolled_device(call)
    if device is None:
        return chain(
            _check_site(call),
            service_logs.check_site_logs(call.state, reported),
            enrolled_device.check_folder_access(),
            broker.check_lockout(call),
        )
    device_findings = chain(
        _check_device(call, device), enrolled_device.check_log_errors(device, reported)
    )
    site_findings = chain(
        _check_site(call),
        service_logs.check_site_logs(call.state, reported),
        broker.check_lockout(call),
    )
    return chain(device_findings, site_findings) if _has_site(call) else device_findings


def _has_site(call: SiteContext) -> bool:
    """Return whether an enrolled device also hosts a Roost, or `--broker` points to one."""
    return call.broker is not None or call.state.read_instance() is not None


def _check_device(call: SiteContext, device: enrolled_device.EnrolledDevice) -> Iterator[Finding]:
    now = datetime.now(UTC)
    return run_checks(
        host_checks.check_installation(),
        host_checks.check_machine(device.state),
        host_checks.check_free_memory(),
        enrolled_device.check_disk(device),
        enrolled_device.check_clock(device, now),
        connectivity.check_connectivity(device),
        enrolled_device.check_proplet_running(device, now),
        enrolled_device.check_systemd_unit(device),
        enrolled_device.check_recent_tasks(device, now),
        enrolled_device.check_crash_loops(device, now),
        enrolled_device.check_last_upgrade(device),
        enrolled_device.check_data_folder(device),
        enrolled_device.check_consent(device),
        programs_and_mounts.check_programs(call, device.data / PROGRAMS_FILE_NAME),
        programs_and_mounts.check_mounts(device.name, device.data),
    )


def _check_site(call: SiteContext) -> Iterator[Finding]:
    if standby.is_broker_host(call.state):
        return run_checks(
            host_checks.check_free_memory(),
            broker.check_certificates(call),
            standby.check_machines(call.state),
        )
    return run_checks(
        host_checks.check_installation(),
        host_checks.check_machine(call.state.root),
        host_checks.check_free_memory(),
        host_checks.check_mqtt_tools(),
        host_checks.check_resource_limits(call),
        programs_and_mounts.check_programs(call),
        programs_and_mounts.check_private_data(call),
        models_and_backups.check_model_files(call.state),
        models_and_backups.check_backup_space(call.state),
        broker.check_site_file(call),
        broker.check_config(call),
        broker.check_permissions(call),
        broker.check_broker_disk_space(call),
        broker.check_certificates(call),
        broker.check_invitation_address(call),
        cluster.check_nodes(call.state),
        public_url.check_public_url(call.state),
        broker.check_key_certificates(call),
        broker.check_local_network(),
        standby.check_machines(call.state),
        object_store.check_object_store(call.state),
        service_health.check_services(call),
        broker.check_upstream(call),
    )
