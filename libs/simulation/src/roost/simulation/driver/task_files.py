"""Moving a simulated task's inputs and outputs between the message bus and its worker."""

from pathlib import Path
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.ports import SessionPort
from roost.chassis.transfer.blobs import BlobFolder, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.server import BlobServer
from roost.coordinator.adapters.message_decoding import SOURCE_TOPIC
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.protocol.round.topics import FORWARDED_UPDATE, ROUND_UPDATE
from roost.protocol.task.request import TaskRequest
from roost.simulation.file_sets import Files, write_files
from roost.site.state_dir import StateDir
from roost.wire.blob import INLINE_LIMIT, MANIFEST_CONTENT_TYPE, Manifest

_FETCH_S: Final = 120.0


class TaskFiles:
    """The inputs and outputs of all tasks. Large ones pass through the shared blob folder."""

    def __init__(self, session: SessionPort, site: StateDir) -> None:
        self._blobs, self._folder = BlobFolder(site.blobs), site.root / "tasks" / "outputs"
        self._fetcher = RetainedFetcher(session, self._blobs, reader="simulation")
        self._server = BlobServer(session)
        self._offered: dict[str, list[Manifest]] = {}

    def fetch_inputs(self, request: TaskRequest, folder: Path) -> Files:
        """Return a task's inputs, linking large ones into a folder."""
        files: dict[str, bytes | Path] = {}
        for item in request.inputs:
            message = self._fetcher.fetch_topic(item.topic or "", _FETCH_S)
            files[item.name] = message.payload
            if message.content_type == MANIFEST_CONTENT_TYPE:
                folder.mkdir(parents=True, exist_ok=True)
                files[item.name] = path = folder / f"input-{item.name}"
                manifest = Manifest.decode(message.payload)
                self._fetcher.fetch_blob(manifest, _FETCH_S, path, link=True)
        return files

    def output_message(
        self, task_id: str, device: str, topic: str, content: bytes | Path
    ) -> Publish:
        """Return the message with an output, as the manager would forward it."""
        properties = ((SOURCE_TOPIC, topic),)
        if ROUND_UPDATE.match(topic) is not None:
            topic = FORWARDED_UPDATE.template
        if not isinstance(content, Path) and len(content) <= INLINE_LIMIT:
            return Publish(topic, content, properties=properties)
        offered = self._offered.setdefault(task_id, [])
        file = self._folder / task_id / str(len(offered)) / "output"
        write_files(file.parent, {file.name: content})
        offered.append(build_manifest(device, file, on_demand=True, retained=False, sha256=False))
        if not self._blobs.put(offered[-1], file, trusted=True):
            self._server.offer(offered[-1], file)
        payload = offered[-1].encode()
        return Publish(topic, payload, content_type=MANIFEST_CONTENT_TYPE, properties=properties)

    def discard(self, task_id: str) -> None:
        """Delete a task's large outputs."""
        for manifest in self._offered.pop(task_id, ()):
            self._blobs.remove(manifest)
            self._server.withdraw(manifest)
            remove_tree(self._folder / task_id)

    def close(self) -> None:
        """Delete all large outputs."""
        for task_id in list(self._offered):
            self.discard(task_id)
