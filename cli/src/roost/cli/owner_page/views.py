"""The routes of the owner's page. Each calls the same functions as the corresponding command."""

import asyncio
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import ExitStack
from datetime import datetime
from http import HTTPStatus
from typing import Final, TypeAlias
from urllib.parse import parse_qsl

from roost.cli.device import consent_review
from roost.cli.device.dataset_descriptions import describe_folder
from roost.cli.device.dataset_terms import describe_offer, describe_terms, describe_withdrawal
from roost.cli.device.record_descriptions import read_described_record
from roost.cli.owner_page import model_files
from roost.cli.owner_page.access import AccessGuard, Session
from roost.cli.owner_page.rendering import render, render_message
from roost.cli.owner_page.review_layout import ReviewLayout
from roost.client.errors import NoBroker, NotFound, RoostError, UsageError, WaitTimeoutError
from roost.proplet.adapters.data.mounts import find_mounts
from roost.protocol.task.consent import ConsentState
from roost.protocol.task.projects import ProjectState
from roost.site.device import (
    consent_requests,
    dataset_removal,
    device_models,
    owner_record,
    project_decisions,
)
from roost.site.device.allowed_programs import read_programs
from roost.site.device.consent_requests import RequestGroup
from roost.site.device.consent_withdrawal import withdraw
from roost.site.device.device_status import describe_use, folder_option, read_device_status
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import read_rules
from roost.site.device.project_approvals import WITHDRAWN, DeviceProjects, Version
from roost.site.device.project_terms import find_blocked_approvals, find_blockers
from roost.site.device.site_trust import describe_trust
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.requests import Request
from starlette.responses import FileResponse, RedirectResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp

Fields: TypeAlias = Mapping[str, str]
"""The fields of a form, or the parameters of an address."""

_SHOWN_ENTRIES: Final = 200
_MODELS_TIMEOUT_S: Final = 10
_DOWNLOAD: Final = "application/octet-stream"


def create_app(device: LocalProplet, session: Session) -> ASGIApp:
    """Create the page of a device, which only the session's browser can use."""
    page = _OwnerPage(device, session.root)
    routes = [
        page.route("GET", "", page.show_overview),
        page.route("GET", "datasets", page.show_datasets),
        page.route("POST", "withdraw", page.withdraw_consent, "Nothing was withdrawn"),
        page.route("GET", "removal", page.show_removal),
        page.route("POST", "remove", page.remove_dataset, "The dataset was not removed"),
        page.route("GET", "projects", page.show_projects),
        page.route("GET", "review", page.show_review),
        page.route("POST", "approve", page.approve, "Nothing was approved"),
        page.route("POST", "grant", page.grant_terms, "Nothing was changed"),
        page.route("GET", "withdrawal", page.show_withdrawal),
        page.route("POST", "reject", page.reject, "Nothing was changed"),
        page.route("GET", "request", page.show_request),
        page.route("POST", "approve-request", page.approve_request, "Nothing was approved"),
        page.route("POST", "reject-request", page.reject_request, "Nothing was changed"),
        page.route("GET", "models", page.show_models),
        page.route("GET", "download", page.download_model, "The model was not downloaded"),
        page.route("GET", "history", page.show_history),
        page.route("GET", "export", page.export_history),
    ]

    def report_unknown(_request: Request, _error: Exception) -> Response:
        return render_message("No such page", "Go back to the previous page.", HTTPStatus.NOT_FOUND)

    handlers = dict.fromkeys((HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED), report_unknown)
    return AccessGuard(Starlette(routes=routes, exception_handlers=handlers), session)


async def _run_in_daemon_thread(view: Callable[[Fields], Response], fields: Fields) -> Response:
    """Run a view in a thread that, unlike those of a pool, does not delay the process's exit."""
    result = Future[Response]()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(view(fields))
        except Exception as error:  # noqa: BLE001 - the caller raises it
            result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return await asyncio.wrap_future(result)


class _OwnerPage:
    """The views and actions for one device. They block, so they run in worker threads."""

    def __init__(self, device: LocalProplet, root: str) -> None:
        self._device, self._projects, self._root = device, DeviceProjects(device), root
        self._notice: str | None = None
        self._action_lock = threading.Lock()

    def route(
        self,
        method: str,
        path: str,
        view: Callable[[Fields], Response],
        failure_title: str = "This page cannot be shown",
    ) -> Route:
        """Route a request to a view, and show any error under a title."""

        def respond(fields: Fields) -> Response:
            try:
                if method == "GET":
                    return view(fields)
                with self._action_lock:
                    return view(fields)
            except (RoostError, OSError) as error:
                status = (
                    HTTPStatus.NOT_FOUND if isinstance(error, NotFound) else HTTPStatus.CONFLICT
                )
                return self._render("message", status, title=failure_title, text=str(error))

        async def endpoint(request: Request) -> Response:
            encoded = request.scope["query_string"] if method == "GET" else await request.body()
            fields = dict(parse_qsl(encoded.decode(errors="replace")))
            return await _run_in_daemon_thread(respond, fields)

        return Route(f"{self._root}/{path}", endpoint, methods=[method])

    def show_overview(self, _fields: Fields) -> Response:
        """Show what waits and runs, the budgets and the open problems."""
        status = read_device_status(self._device)
        return self._render(
            "overview", device_status=status, describe_use=describe_use, names=consent_review
        )

    def show_datasets(self, _fields: Fields) -> Response:
        """Show each dataset with its terms, and the terms of datasets that are absent."""
        device = self._device
        grants, present = read_rules(device.rules), find_mounts(device.data)
        unlisted, versions = (
            dataset_removal.find_unlisted_datasets(device),
            self._projects.versions(),
        )
        datasets = [
            {
                "name": name,
                "description": describe_folder(device.data / name) if name in present else None,
                "remainder": unlisted.get(name),
                "terms": describe_terms(device, name, versions),
            }
            for name in dict.fromkeys((*present, *unlisted, *(grant.mount for grant in grants)))
        ]
        return self._render("datasets", datasets=datasets)

    def withdraw_consent(self, fields: Fields) -> Response:
        """Withdraw the consent to a purpose or a program on one dataset."""
        dataset, subjects = fields.get("dataset", ""), [fields.get("subject", "")]
        done = withdraw(self._device, dataset, subjects, note=fields.get("note"))
        return self._redirect("datasets", f"Withdrew your consent: {describe_withdrawal(done)}.")

    def show_removal(self, fields: Fields) -> Response:
        """Ask whether to remove a dataset, and list what that deletes."""
        removal = dataset_removal.plan_removal(self._device, fields.get("dataset", ""))
        return self._render("removal", removal=removal)

    def remove_dataset(self, fields: Fields) -> Response:
        """Remove a dataset, and report what was deleted."""
        name, note = fields.get("dataset", ""), fields.get("note")
        removal = dataset_removal.remove_dataset(self._device, name, note=note)
        deleted = "; ".join(dict.fromkeys(item.what for item in removal.items))
        return self._redirect("datasets", f"Removed the dataset {name}. Deleted: {deleted}.")

    def show_projects(self, _fields: Fields) -> Response:
        """Show the delivered projects, the other requests, and the code that needs no review."""
        versions = self._projects.versions()
        return self._render(
            "projects",
            # A version that is sent again moves to the end of the store, but must not move here.
            versions=sorted(versions, key=lambda v: (-(v.record.received_at or 0), v.digest)),
            requests=consent_requests.list_request_groups(self._projects)[::-1],
            names=consent_review,
            trust=describe_trust(self._device),
            blockers=find_blocked_approvals(versions),
            signers=list(self._projects.decisions().signers),
            programs=sorted({name for f in self._device.programs for name in read_programs(f)}),
        )

    def show_review(self, fields: Fields) -> Response:
        """Show a version's review, with the decisions that the owner can make."""
        version, is_full = self._find_version(fields), "full" in fields
        review = project_decisions.review_project(version, full=is_full)
        notes = project_decisions.describe_data_policy(
            version, folder_option(self._device), shows_offers=True
        )
        return self._render(
            "review",
            review=review,
            version=version,
            layout=ReviewLayout.of(review.lines),
            baseline=review.baseline,
            is_full=is_full,
            warnings=[*notes, *review.warnings],
            blockers=find_blockers(version) if version.is_approved else [],
            describe_offer=describe_offer,
            missing_datasets=project_decisions.find_missing_datasets(version),
        )

    def approve(self, fields: Fields) -> Response:
        """Approve the digest, the plan and the options that the form's review showed."""
        version = project_decisions.approve_reviewed(
            self._projects,
            fields.get("digest", ""),
            fields.get("plan", ""),
            fields.get("inherited", ""),
            fields.get("terms", ""),
            note=fields.get("note"),
            no_sandbox="no_sandbox" in fields,
        )
        return self._report_approval(version, f"Approved {version}.")

    def grant_terms(self, fields: Fields) -> Response:
        """Give an approved version the terms that the form's review offered."""
        version = project_decisions.grant_reviewed_terms(
            self._projects,
            fields.get("digest", ""),
            fields.get("terms", ""),
            note=fields.get("note"),
        )
        return self._report_approval(version, f"Gave {version} the terms.")

    def _report_approval(self, version: Version, action: str) -> Response:
        if blockers := find_blockers(version):
            return self._redirect("projects", f"{action} It cannot run yet: {blockers[0].reason}.")
        condition = "now" if version.state is ProjectState.READY else "once it is installed"
        return self._redirect("projects", f"{action} It can run {condition}.")

    def show_withdrawal(self, fields: Fields) -> Response:
        """Ask whether to withdraw an approval. Unlike a review, this never waits for a plan."""
        version = self._find_version(fields)
        return self._render("withdrawal", version=version, others=version.find_other_approved())

    def reject(self, fields: Fields) -> Response:
        """Reject a version, or withdraw its approval."""
        digest, note = self._find_version(fields).digest, fields.get("note")
        version = project_decisions.reject_project(self._projects, digest, note=note)
        verb = "Withdrew the approval of" if version.status == WITHDRAWN else "Rejected"
        others = (f" {v} stays approved, and can still run." for v in version.find_other_approved())
        notice = f"{verb} {version}. It may not run on this device.{''.join(others)}"
        return self._redirect("projects", notice)

    def show_request(self, fields: Fields) -> Response:
        """Show a request for consent, with the decisions that the owner can make."""
        group = self._find_requests(fields)
        return self._render("request", group=group, review=consent_review.review_requests(group))

    def approve_request(self, fields: Fields) -> Response:
        """Approve the requests that the form's review showed."""
        group = self._find_requests(fields)
        consent_requests.approve_requests(group, note=fields.get("note"))
        datasets, title = consent_review.name_datasets(group), consent_review.name_requests(group)
        return self._redirect("", f"Approved: {datasets} may now be used for {title}.")

    def reject_request(self, fields: Fields) -> Response:
        """Reject the waiting requests that the form's review showed."""
        group = self._find_requests(fields)
        if any(request.state is ConsentState.APPROVED for request in group.requests):
            raise UsageError("the request is approved by now; withdraw it on the page Datasets")
        consent_requests.reject_requests(group, note=fields.get("note"))
        title = consent_review.name_requests(group)
        return self._redirect("", f"Rejected the request for {title}.")

    def show_models(self, _fields: Fields) -> Response:
        """List the server's models, or report why that fails."""
        try:
            index = device_models.list_models(self._device, _MODELS_TIMEOUT_S)
        except RoostError as error:
            is_offline = isinstance(error, NoBroker | WaitTimeoutError)
            return self._render("models", models={}, failure=str(error), is_offline=is_offline)
        return self._render(
            "models",
            models=model_files.select_trained_models(index),
            failure=None,
            find_experiment=model_files.find_experiment,
            list_formats=model_files.list_formats,
        )

    def download_model(self, fields: Fields) -> Response:
        """Send a model's file. If the export has notes, show them first."""
        name, which, file_format = (fields.get(key, "") for key in ("model", "version", "format"))
        with ExitStack() as stack:
            download = model_files.temporary_model_file(self._device, name, which, file_format)
            file = stack.enter_context(download)
            if file.notes and "noted" not in fields:
                return self._render("download", file=file, fields={**fields, "noted": "yes"})
            cleanup = BackgroundTask(stack.pop_all().close)
        return FileResponse(file.path, media_type=_DOWNLOAD, filename=file.name, background=cleanup)

    def show_history(self, fields: Fields) -> Response:
        """Show the owner's decisions, newest first, and on request what was sent."""
        record = read_described_record(self._device)
        entries = [e for e in reversed(record) if "sent" in fields or e.kind != owner_record.SENT]
        return self._render(
            "history",
            entries=entries if "all" in fields else entries[:_SHOWN_ENTRIES],
            total=len(entries),
            shows_sent="sent" in fields,
        )

    def export_history(self, fields: Fields) -> Response:
        """Send the whole record of decisions and of what was sent."""
        is_json, record = fields.get("format") == "json", read_described_record(self._device)
        content = owner_record.export_record(record, "json" if is_json else "csv")
        today = f"{datetime.now().astimezone():%Y-%m-%d}"
        name = f"{self._device.name}-history-{today}.{'jsonl' if is_json else 'csv'}"
        headers = {"Content-Disposition": f'attachment; filename="{name}"'}
        return Response(content, headers=headers, media_type=_DOWNLOAD)

    def _find_version(self, fields: Fields) -> Version:
        for version in self._projects.versions():
            if version.digest == fields.get("digest"):
                return version
        raise NotFound("this version of the project is no longer on the device")

    def _find_requests(self, fields: Fields) -> RequestGroup:
        """Return the requests with the whole ids in a form. An id covers all that is asked for."""
        ids = fields.get("ids", "")
        for group in consent_requests.find_request_groups([self._projects], ids):
            if set(group.ids.split(",")) == set(ids.split(",")):
                return group
        raise NotFound("this request is no longer on the device")

    def _render(self, template: str, status: int = HTTPStatus.OK, **values: object) -> Response:
        notice, self._notice = self._notice, None
        common = {"root": self._root, "device": self._device.name, "notice": notice}
        return render(
            template, status, folder_option=folder_option(self._device), **common, **values
        )

    def _redirect(self, path: str, notice: str) -> Response:
        """Continue on another page, which reports an action once, so that a reload is harmless."""
        self._notice = notice
        return RedirectResponse(f"{self._root}/{path}", HTTPStatus.SEE_OTHER)
