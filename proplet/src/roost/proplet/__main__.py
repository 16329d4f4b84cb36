"""Entry point for ``python -m roost.proplet``, configured by environment variables."""

from roost.updater.launch import launch

if __name__ == "__main__":
    launch()

import sys
import threading
import time
import uuid
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from roost.chassis.import_gc import gc_paused_for_imports

with gc_paused_for_imports():
    from roost.agent.effects import Discard, SendOutputs
    from roost.chassis.allocator import (
        TRIM_INTERVAL_S,
        release_free_memory,
        use_single_malloc_arena,
    )
    from roost.chassis.background import PeriodicTask
    from roost.chassis.clock import boot_id as device_boot_id
    from roost.chassis.installed_purposes import load_purposes
    from roost.chassis.logs import LAST_LOG_FILE, copy_logs_to, get_logger
    from roost.chassis.mqtt.packet_loss import PacketLossMeter
    from roost.chassis.service import ServiceComponents, ServiceContext, load_settings, serve
    from roost.chassis.transfer.blobs import BlobFolder
    from roost.chassis.transfer.file_publisher import FilePublisher
    from roost.chassis.transfer.stable_parts import StablePartCache
    from roost.chassis.transfer.transport import MqttTransport
    from roost.chassis.version import roost_version
    from roost.proplet.adapters.activity import ActivityRecorder
    from roost.proplet.adapters.allowlist_watcher import ProgramAllowlistWatcher
    from roost.proplet.adapters.data.consent_refusals import ConsentRefusals
    from roost.proplet.adapters.data.kept_services import KeptServices
    from roost.proplet.adapters.data.mounts import Mounts, find_mounts
    from roost.proplet.adapters.data.privacy_budget_watcher import PrivacyBudgetWatcher
    from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
    from roost.proplet.adapters.data.readers import DatasetReaders
    from roost.proplet.adapters.data.rules_file import MountRulesFile
    from roost.proplet.adapters.device_identity import detect_model, detect_os
    from roost.proplet.adapters.device_info import (
        detect_resources,
        on_battery,
        python_version,
        runtimes,
    )
    from roost.proplet.adapters.executor import Executor
    from roost.proplet.adapters.follow_ups import FollowUpRunner
    from roost.proplet.adapters.followed_inputs import Handover
    from roost.proplet.adapters.images.store import create_image_store
    from roost.proplet.adapters.input_cache import MAX_UNUSED_S, InputCache
    from roost.proplet.adapters.input_faults import find_input_faults
    from roost.proplet.adapters.input_fetching import InputFetcher
    from roost.proplet.adapters.last_will import (
        LastWill,
        clean_shutdown_presence,
        offline_presence,
        startup_failure_telemetry,
    )
    from roost.proplet.adapters.logs.egress_log import EgressLog
    from roost.proplet.adapters.logs.log_requests import LogRequestHandler
    from roost.proplet.adapters.logs.log_streaming import LogStreamer
    from roost.proplet.adapters.logs.output_log import OutputLog
    from roost.proplet.adapters.maintenance import (
        Maintenance,
        find_updatable_release_store,
        site_keys,
    )
    from roost.proplet.adapters.message_decoding import decode, own_presence_topic, subscriptions
    from roost.proplet.adapters.output_publisher import OutputPublisher
    from roost.proplet.adapters.owner_alerts import ProjectAnnouncer
    from roost.proplet.adapters.owner_requests import OwnerRequestServer
    from roost.proplet.adapters.private_state import restrict_state_entries
    from roost.proplet.adapters.secure_sum.committee import CommitteeMember
    from roost.proplet.adapters.secure_sum.key_renewal import KeyRenewal
    from roost.proplet.adapters.secure_sum.key_store import SumKeys
    from roost.proplet.adapters.secure_sum.masking import OutputMasker
    from roost.proplet.adapters.secure_sum.plans import VerifiedPlanCache
    from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard
    from roost.proplet.adapters.service_shutdown import ServiceShutdown
    from roost.proplet.adapters.service_state import ServiceStates
    from roost.proplet.adapters.sidecar_sync import SidecarSync
    from roost.proplet.adapters.sidecars import Sidecars
    from roost.proplet.adapters.simulated_slowdown import SimulatedSlowdown
    from roost.proplet.adapters.startup_delay import REJECTION_FILE, StartupDelay
    from roost.proplet.adapters.stored_outputs import StoredOutputs
    from roost.proplet.adapters.streams.load_balancing import StreamLoadBalancer
    from roost.proplet.adapters.streams.subscriptions import TaskStreamManager
    from roost.proplet.adapters.task_folders import TaskFolders
    from roost.proplet.adapters.telemetry import RULES_POLL_S, TelemetrySampler
    from roost.proplet.adapters.transfer_progress import TransferMeter
    from roost.proplet.core.effects import EndLingering, Execute, PutOff, StopGuest, Sweep
    from roost.proplet.core.events import SecureSumKeysChanged, SharedStreamsChanged
    from roost.proplet.core.handle import MAX_PREPARING, MAX_SERVICES, PropletCore
    from roost.proplet.file_names import PROGRAMS_FILE_NAME, RULES_FILE_NAME
    from roost.proplet.guest import ModuleCache
    from roost.proplet.guest.derived_cache import DERIVED_DIR, SWEEP_INTERVAL_S, DerivedCache
    from roost.proplet.guest.persistent_storage import KEPT_DIR, PersistentStorage
    from roost.proplet.guest.untrusted_dirs import remove_tree
    from roost.proplet.guest.wasmtime_discovery import guests_unsupported_reason
    from roost.proplet.machine_probe import probe_machine
    from roost.proplet.runtimes.consent.coverage import find_coverage
    from roost.proplet.runtimes.consent.inbox import ConsentInbox, format_device_option
    from roost.proplet.runtimes.consent.site_trust import is_site_trusted
    from roost.proplet.runtimes.consent.store import ConsentStore
    from roost.proplet.runtimes.http_grants import HTTP_GRANTS_FILE_NAME
    from roost.proplet.runtimes.interface import RuntimeRegistry
    from roost.proplet.runtimes.program.allowlist import ProgramFiles
    from roost.proplet.runtimes.program.device_secret import SECRET_FILE_NAME
    from roost.proplet.runtimes.program.failed_tasks import FAILED_DIR, FailedTasks
    from roost.proplet.runtimes.program.layers import LAYERS_DIR, LayerStore
    from roost.proplet.runtimes.program.project_store import ProjectStore
    from roost.proplet.runtimes.program.runtime import ProgramRuntime
    from roost.proplet.runtimes.program.sandbox_mounts import SYSTEM_FOLDERS
    from roost.proplet.runtimes.program.warm_pool import WarmPool
    from roost.proplet.runtimes.project.inbox import ProjectInbox
    from roost.proplet.runtimes.project.installer import ProjectInstaller
    from roost.proplet.runtimes.wasm import WasmRuntime
    from roost.proplet.settings import PropletSettings
    from roost.protocol.task import protocol_versions
    from roost.protocol.task.presence import Presence, PresenceStatus
    from roost.protocol.task.runtimes import (
        CONSENTS,
        EXTENDED_STREAMS,
        FOLLOW_UPS,
        HEALTH,
        INT32_SUMS,
        LOGS,
        PROGRAM,
        PROJECTS,
        SERVICES,
        SHARES,
        STREAMS,
        SUMS,
    )
    from roost.protocol.task.secure_sum.sums import DeviceKeys
    from roost.updater import SETTINGS_FILE_NAME
    from roost.wire.transfers import TRANSFER_REPORT_INTERVAL_S
from roost.updater.launch import find_release_store

_SPARE_WORKERS = 4
_POWER_POLL_S = 1.0
_PRUNE_S = 3600.0
_MB = 1024 * 1024


def build_presence(settings: PropletSettings, boot_id: str) -> Presence:
    """Build the static part of this proplet's presence message."""
    return Presence(
        proplet_id=settings.proplet_id,
        status=PresenceStatus.ONLINE,
        boot_id=boot_id,
        device_boot_id=device_boot_id() or None,
        release=roost_version(),
        built_in=settings.built_in or None,
        labels=settings.labels,
        resources=detect_resources(),
        device_model=detect_model(),
        os=detect_os(),
        machine=probe_machine(settings.state_dir.absolute()),
        runtimes=(
            *(runtimes() if settings.guests else (PROGRAM,)),
            *(
                (STREAMS, SERVICES, HEALTH, SHARES, EXTENDED_STREAMS)
                if sys.platform == "linux"
                else (SERVICES, HEALTH)
            ),
            PROJECTS,
            CONSENTS,
            *((LOGS,) if settings.log_mb else ()),
            *((SUMS, INT32_SUMS, FOLLOW_UPS) if settings.guests else ()),
            *(() if find_updatable_release_store(settings) is None else (python_version(),)),
        ),
        protocols=protocol_versions.supported_protocols(),
        image_source=settings.image_source,
        mounts=tuple(find_mounts(settings.data_dir)),
        program_memory_mb={},
        slots=settings.slots,
    )


def create_mounts(settings: PropletSettings) -> Mounts:
    """Return the device's data mounts, with their access rules and budget ledgers.

    Raises:
        RulesLoadError: If the owner's mount rules file cannot be read.
    """
    rules_path, folder = settings.mount_rules, settings.data_dir
    path = rules_path or (None if folder is None else folder / RULES_FILE_NAME)
    is_trusted = partial(is_site_trusted, settings.state_dir, by_setting=settings.trust_site)
    return Mounts(
        folder,
        MountRulesFile(path, required=rules_path is not None, is_trusted=is_trusted),
        PrivacyLedgerStore(settings.state_dir),
        KeptServices(settings.state_dir),
    )


def is_paused_on_battery(settings: PropletSettings) -> bool:
    """Return whether new tasks are paused because this personal device is on battery power."""
    return settings.personal and not settings.on_battery and on_battery()


def create_program_runtime(
    settings: PropletSettings,
    guarded: Callable[[], tuple[str, ...]] = tuple,
    refresh_ca: Callable[[], object] = lambda: None,
    transport: MqttTransport | None = None,
) -> ProgramRuntime:
    """Create the runtime for owner-approved programs, and clean up after earlier runs."""
    state, data = settings.state_dir.absolute(), settings.data_dir
    files = settings.programs or (() if data is None else (data / PROGRAMS_FILE_NAME,))
    hidden = {state, *({path.absolute().parent for path in files} - SYSTEM_FOLDERS)}
    if data is not None:
        hidden.add(data.absolute())
    if settings.blobs_dir is not None and settings.blobs_dir.is_dir():
        hidden.add(settings.blobs_dir.absolute())
    if (state.parent / SETTINGS_FILE_NAME).exists():
        hidden.add(state.parent)
    projects = ProjectStore(state)
    programs = ProgramRuntime(
        ProgramFiles(files, projects),
        folder=state / "programs",
        hidden=tuple(sorted(hidden | {path.resolve() for path in hidden})),
        bytecode=settings.images.absolute() / "bytecode",
        warm_pool=WarmPool(settings.slots),
        threads=settings.threads,
        shard=settings.shard,
        site_keys=lambda: site_keys(settings),
        refresh_ca=refresh_ca,
        guarded=guarded,
        inbox=ProjectInbox(
            projects, lambda: site_keys(settings), transport, settings.fetch_timeout_s
        ),
        layers=LayerStore(state / "programs" / LAYERS_DIR, settings.layers_mb),
        secret_file=state / SECRET_FILE_NAME,
        public_seeds=settings.public_seeds,
    )
    programs.sweep()
    return programs


def build(
    settings: PropletSettings, online: Presence, context: ServiceContext
) -> ServiceComponents:
    """Create and connect the proplet's components."""
    restrict_state_entries(settings.state_dir)
    mounts = create_mounts(settings)
    cache, meter = _create_input_cache(settings, context), TransferMeter()
    transport = MqttTransport(context.session, context.fetcher)
    folders = TaskFolders(settings.state_dir / "tasks")

    def guarded() -> tuple[str, ...]:
        return (*mounts.guarded(), *executor.streams.local.guarded())

    programs = create_program_runtime(settings, guarded, context.refresh_ca, transport)
    consents = _create_consent_inbox(
        settings, mounts, lambda image, left_s: executor.runtimes.find(image, left_s).identity
    )
    programs = replace(programs, protected=mounts.protected, consents=consents)
    egress_log = EgressLog(settings.state_dir, time.time)
    sums, *sum_services = _create_secure_sum(settings, context, transport)
    derived = DerivedCache(settings.state_dir / DERIVED_DIR, context.clock)
    executor = _create_executor(
        settings, context, transport, folders, mounts, programs, egress_log, derived, sums
    )
    failed = FailedTasks(settings.state_dir / FAILED_DIR)
    states = ServiceStates(programs.folder, folders.root, context.clock, settings.keep_mb)
    mounts.kept_services.adopt(states.list_running_guests)
    refusals = ConsentRefusals(consents, lambda: mounts.rules.current().trusts_site)

    def sweep_services() -> None:
        states.sweep()
        mounts.kept_services.retain(states.held_tasks())
        executor.followed_inputs.sweep()
        executor.streams.local.sweep_sessions(folders.root)

    sweep_services()
    activity = ActivityRecorder(
        settings.state_dir,
        executor.streams.line_counts,
        time.time,
        lambda: context.session.connected,
    )
    announcer = ProjectAnnouncer(
        settings.state_dir, settings.proplet_id, context.clock, consents.store
    )
    executor = replace(
        executor,
        record_use=activity.record,
        states=states,
        sidecars=SidecarSync(settings.data_dir),
        readers=DatasetReaders(settings.data_dir, settings.state_dir),
        explain_refusal=refusals.explain,
        inputs=InputFetcher(meter, lambda: failed.prune(limit=0) | cache.evict()),
        store_failure=failed.add,
    )
    offers = FilePublisher(transport, folders.blob_lists, context.blobs, context.blob_server)
    stored = StoredOutputs(context.clock, context.post, meter)
    log = executor.output_log
    outputs = OutputPublisher(
        settings.proplet_id,
        folders,
        mounts,
        offers,
        context.clock,
        sums,
        egress_log.add,
        stored,
        programs.stays_loaded,
        refusals.explain,
    )
    follow_ups = FollowUpRunner(
        executor, outputs, Handover(executor.followed_inputs, executor.stop).stop
    )
    folders.finish_removals()
    existing_tasks = tuple(folders.all_attempts())
    will = LastWill(online, context.set_will, context.post)
    installer = _create_project_installer(settings, programs)
    owner = _create_owner_requests(settings, context, executor, programs)
    upkeep = Maintenance.create(
        settings,
        context,
        transport,
        executor,
        lambda: will.current,
        lambda: stored.has_unread or installer.is_busy or owner.is_busy or announcer.is_busy,
    )
    programs.builtins.update(upkeep.programs)
    sampler = TelemetrySampler(
        context.session,
        settings.proplet_id,
        settings.telemetry_s,
        running=lambda: executor.running,
        mounts=mounts,
        programs=programs.files,
        trouble=lambda: context.trouble() or executor.disk.problem(),
        is_disk_full=lambda: context.is_disk_full() or executor.disk.problem() is not None,
        clock=context.clock,
        post=will.post,
        is_paused=partial(is_paused_on_battery, settings),
        packet_loss=PacketLossMeter(context.session.segments).sample,
        disk_free_mb=cache.reclaimable_disk_mb,
        transfers=meter,
        schedule=upkeep.pace.schedule,
        is_busy=upkeep.is_busy,
        input_faults=lambda: find_input_faults(
            settings.data_dir,
            mounts.rules.local_broker_file,
            mounts.rules.current(),
            executor.streams.local.is_down,
        ),
    )
    executor.disk.on_shortage = sampler.sample

    def review_rules() -> None:
        executor.review_running()
        sampler.poll_rules()

    def review_transfers() -> None:
        outputs.review_served()
        sampler.report_transfers()
        cache.evict(unused_since=time.time() - MAX_UNUSED_S)

    request_filters = subscriptions(settings.proplet_id)
    return ServiceComponents(
        core=PropletCore(online, settings.slots, keys=sums.keys.public),
        decode=partial(decode, offer_follow_up=follow_ups.offer),
        subscriptions=[*request_filters, own_presence_topic(settings.proplet_id)],
        request_filters=request_filters,
        performers={
            Execute: executor.execute,
            StopGuest: follow_ups.stop_guest,
            EndLingering: follow_ups.end_lingering,
            PutOff: executor.defer,
            SendOutputs: follow_ups.send,
            Discard: outputs.discard,
            Sweep: lambda effect: outputs.sweep(effect, existing_tasks),
        },
        before_commit=executor.unsynced.sync_all,
        workers=2 * settings.slots + MAX_PREPARING + MAX_SERVICES + _SPARE_WORKERS,
        background=(
            sampler,
            PeriodicTask(RULES_POLL_S, "rules", review_rules),
            PeriodicTask(TRANSFER_REPORT_INTERVAL_S, "transfers", review_transfers),
            *(
                [PeriodicTask(_POWER_POLL_S, "power", sampler.report_pause_change)]
                if settings.personal
                else []
            ),
            PeriodicTask(SWEEP_INTERVAL_S, "derived-cache", derived.sweep),
            PeriodicTask(_PRUNE_S, "failed-tasks", failed.expire),
            PeriodicTask(TRIM_INTERVAL_S, "trim-heap", release_free_memory),
            PrivacyBudgetWatcher(mounts, settings.telemetry_s, context.clock, context.post),
            ProgramAllowlistWatcher(programs, context.clock, will.post),
            installer.periodic_task,
            owner,
            activity,
            *(() if settings.built_in else (announcer,)),  # It would get the server's channels.
            Sidecars(settings.data_dir, mounts.rules.local_broker_file),
            log.periodic_task,
            LogRequestHandler(
                context.session, settings.proplet_id, log, context.clock, egress_log.add
            ),
            egress_log,
            *sum_services,
            follow_ups,
            *upkeep.background,
            PeriodicTask(_PRUNE_S, "service-states", sweep_services),
            ServiceShutdown(executor, partial(_is_login_rejected, context)),  # stops first
        ),
    )


def _is_login_rejected(context: ServiceContext) -> bool:
    return context.session.fault is not None and context.session.fault.is_login_rejected


def _create_owner_requests(
    settings: PropletSettings, context: ServiceContext, executor: Executor, programs: ProgramRuntime
) -> OwnerRequestServer:
    def release(dataset: str, timeout_s: float) -> bool:
        has_ended = executor.readers.stop(dataset, timeout_s)
        programs.warm_pool.evict_readers(dataset)
        return has_ended

    return OwnerRequestServer(settings.state_dir, context.fetcher, release)


def _create_consent_inbox(
    settings: PropletSettings, mounts: Mounts, identify: Callable[[str, float], str]
) -> ConsentInbox:
    catalog = load_purposes()
    store = ConsentStore(
        settings.state_dir,
        lambda request: find_coverage(request, mounts.terms(request.dataset).grants, catalog),
    )
    option = format_device_option(settings.state_dir, settings.proplet_id)
    return ConsentInbox(store, catalog, lambda: find_mounts(settings.data_dir), identify, option)


def _create_project_installer(
    settings: PropletSettings, programs: ProgramRuntime
) -> ProjectInstaller:
    assert isinstance(programs.inbox, ProjectInbox)
    index = None if settings.package_index is None else settings.package_index.get_secret_value()
    return ProjectInstaller(programs.inbox, settings.environments_mb, index)


def _create_input_cache(settings: PropletSettings, context: ServiceContext) -> InputCache:
    """Set up the fetcher to request inputs under this proplet's id and to cache the last one."""
    cache = InputCache.from_settings(settings)
    context.fetcher.reader = settings.proplet_id
    if settings.blobs_dir is None:  # otherwise local Roost services already store it there
        context.fetcher.last = BlobFolder(cache.folder)
        context.fetcher.stable_parts = StablePartCache(cache.stable_parts)
    return cache


def _create_secure_sum(
    settings: PropletSettings, context: ServiceContext, transport: MqttTransport
) -> tuple[OutputMasker, CommitteeMember, PeriodicTask]:
    """Create the secure sum components: output masking, unmasking requests and maintenance."""
    folder, name = settings.state_dir / "sums", settings.proplet_id
    folder.mkdir(parents=True, exist_ok=True)
    keys, replay_guard = SumKeys(folder, settings.ca_file), ReplayGuard(folder / "used")
    keys.ensure_keys()

    def now() -> float:
        return max(time.time(), settings.least_time)

    def on_keys_changed(changed: DeviceKeys) -> None:
        context.post(SecureSumKeysChanged(context.clock(), changed))

    plans = VerifiedPlanCache(name, keys, transport, folder, now)
    return (
        OutputMasker(name, keys, replay_guard, plans),
        CommitteeMember(context.session, name, keys, replay_guard, plans),
        KeyRenewal(
            settings, keys, lambda: context.session.peer, on_keys_changed, now
        ).periodic_task,
    )


def _create_executor(
    settings: PropletSettings,
    context: ServiceContext,
    transport: MqttTransport,
    folders: TaskFolders,
    mounts: Mounts,
    programs: ProgramRuntime,
    egress_log: EgressLog,
    derived: DerivedCache,
    sums: OutputMasker,
) -> Executor:
    """Create the task executor, after clearing its caches of files left by a killed process."""
    images = create_image_store(settings, transport)
    images.sweep(shared=settings.images_dir is not None)
    modules = ModuleCache(settings.compiled, settings.max_image_bytes)
    modules.sweep(shared=bool(settings.compiled_dir or settings.images_dir))
    if settings.images_dir is None and settings.compiled.resolve() != settings.images.resolve():
        remove_tree(ModuleCache(settings.images).modules)  # The shared cache has replaced it.
    storage = PersistentStorage(
        settings.state_dir / KEPT_DIR, context.clock, settings.keep_mb * _MB
    )
    storage.sweep()
    derived.sweep()
    streams = TaskStreamManager(
        context.session,
        settings.state_dir / "streams",
        StreamLoadBalancer(
            settings.proplet_id,
            lambda tasks: context.post(SharedStreamsChanged(context.clock(), tasks)),
        ),
        settings.spool_mb * _MB,
        mounts.rules.local_broker_file,
    )
    streams.sweep()
    followers = LogStreamer(context.session, settings.proplet_id, context.clock, egress_log.add)
    followers.start()
    grants = tuple(file.with_name(HTTP_GRANTS_FILE_NAME) for file in programs.files.paths)
    return Executor(
        folders=folders,
        runtimes=RuntimeRegistry(
            wasm=WasmRuntime(images, modules, storage, derived, grants)
            if settings.guests
            else None,
            program=programs,
        ),
        transport=transport,
        mounts=mounts,
        clock=context.clock,
        post=context.post,
        timeout_s=settings.fetch_timeout_s,
        streams=streams,
        followers=followers,
        output_log=OutputLog(settings.state_dir / "printed", context.clock, settings.log_mb * _MB),
        slots=threading.Semaphore(settings.slots),
        startup_delay=StartupDelay(
            lambda: context.session.connected,
            is_paused=partial(is_paused_on_battery, settings),
            rejection=settings.state_dir / REJECTION_FILE,
        ),
        check_sums=sums.reject_repeat_contribution,
        check_partners=sums.reject_missing_partners,
        record_egress=egress_log.add,
        slowdown=SimulatedSlowdown(settings.slowdown),
    )


def disable_unsupported_guests(settings: PropletSettings) -> PropletSettings:
    """Return the settings, with Wasm guests disabled if this system cannot run them."""
    if not settings.guests or (reason := guests_unsupported_reason()) is None:
        return settings
    get_logger().warning("guests.unavailable", why=reason)
    return settings.model_copy(update={"guests": False})


def main(
    wire: Callable[[PropletSettings, Presence, ServiceContext], ServiceComponents] = build,
) -> int:
    """Run the device agent until it is asked to stop. ``wire`` builds its components."""
    use_single_malloc_arena()
    settings = load_settings(PropletSettings)
    if (
        find_release_store(settings.state_dir) is not None
    ):  # on an enrolled device, keep recent logs
        copy_logs_to(settings.state_dir / LAST_LOG_FILE)
    settings = disable_unsupported_guests(settings)
    online = build_presence(settings, uuid.uuid4().hex)
    return serve(
        "proplet",
        settings,
        lambda context: wire(settings, online, context),
        client_id=settings.proplet_id,
        will=offline_presence(online),
        final_message=clean_shutdown_presence,
        startup_fault_message=lambda reason: startup_failure_telemetry(settings.proplet_id, reason),
    )


if __name__ == "__main__":
    sys.exit(main())
