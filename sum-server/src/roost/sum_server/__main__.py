"""The sum server's process: ``python -m roost.sum_server``."""

import itertools
import sys

from roost.chassis.import_gc import gc_paused_for_imports

with gc_paused_for_imports():
    from roost.chassis.heartbeats import HeartbeatSender
    from roost.chassis.service import ServiceComponents, ServiceContext, load_settings, serve
    from roost.chassis.transfer.file_publisher import FilePublisher
    from roost.chassis.transfer.transport import MqttTransport
    from roost.protocol.task.topics import TOPICS
    from roost.sum_server.adapters.audit import audit
    from roost.sum_server.adapters.masked_input_downloader import WORKERS, MaskedInputDownloader
    from roost.sum_server.adapters.masked_input_files import MaskedInputFiles
    from roost.sum_server.adapters.message_decoding import SUBSCRIPTIONS, Decoder
    from roost.sum_server.adapters.totals import BLOB_LIST, OWNER, TotalStore
    from roost.sum_server.core.effects import (
        Add,
        CancelFetches,
        DropFiles,
        DropTotal,
        FetchPart,
        SendTotal,
        Tidy,
    )
    from roost.sum_server.core.handle import SumServerCore
    from roost.sum_server.settings import SumServerSettings


def build(settings: SumServerSettings, context: ServiceContext) -> ServiceComponents:
    """Assemble the sum server's components."""
    process, count = f"{context.rng.getrandbits(64):016x}", itertools.count()
    files = MaskedInputFiles(
        settings.state_dir / "parts", lambda: f"{process}-{next(count)}", context.files
    )
    transport = MqttTransport(context.session, context.fetcher)
    folder, begun_at = settings.state_dir / "totals", context.clock()
    offers = FilePublisher(
        transport, lambda: folder.glob(f"*/{BLOB_LIST}"), context.blobs, context.blob_server
    )
    downloader = MaskedInputDownloader(context.fetcher, context.blobs, files, context.clock)
    adding = TotalStore(files.folder, folder, offers, context.clock, context.files)

    def tidy(effect: Tidy) -> None:
        if effect.at >= begun_at:  # An earlier process's list would miss newer parts.
            files.prune(effect.files)
            adding.prune(effect.sums)

    return ServiceComponents(
        core=SumServerCore(),
        decode=Decoder(files),
        auditor=audit,
        subscriptions=[row.filter for row in SUBSCRIPTIONS],
        request_filters=[row.filter for row in SUBSCRIPTIONS if not row.retained],
        performers={
            FetchPart: downloader.fetch,
            CancelFetches: downloader.cancel,
            Add: adding.add,
            DropFiles: lambda effect: files.drop(effect.files),
            SendTotal: adding.send,
            DropTotal: lambda effect: adding.drop(effect.sum_id),
            Tidy: tidy,
        },
        workers=WORKERS,
        background=(HeartbeatSender(context, OWNER, settings.state_dir, is_optional=True),),
        before_commit=files.unsynced.sync_all,
        topics=TOPICS,
    )


def main() -> int:
    """Run the sum server until it is stopped."""
    settings = load_settings(SumServerSettings)
    return serve(OWNER, settings, lambda context: build(settings, context))


if __name__ == "__main__":
    sys.exit(main())
