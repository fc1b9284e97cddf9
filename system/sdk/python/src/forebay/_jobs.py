"""Runs a job on the cluster's workers."""

import asyncio
import secrets
import time
from contextlib import suppress

from forebay._errors import ForebayError, from_proto, make_error
from forebay._masters import Masters
from forebay._proto import Message, pb

_FIRST_POLL_SECONDS, _MAX_POLL_SECONDS = 0.01, 1.0
_ENDED = {pb.JOB_DONE, pb.JOB_FAILED, pb.JOB_CANCELED}


async def run(masters: Masters, spec: Message) -> None:
    """Submits a job, and waits for it. It raises the job's first failure."""
    job = await masters.call("Jobs/Submit", pb.SubmitJobRequest(spec=spec, nonce=secrets.randbits(64)), pb.Job)
    try:
        job = await _wait(masters, job)
    except (ForebayError, asyncio.CancelledError) as e:
        outcome = "may still be running"
        with suppress(ForebayError):
            await masters.call("Jobs/Control", pb.ControlJobRequest(id=job.id, action="CANCEL"), pb.Job)
            outcome = "was canceled, and its work so far remains"
        e.add_note(f"job {job.id} {outcome}: see 'forebay job stat {job.id}'")
        raise

    if job.state != pb.JOB_DONE:
        detail = "; ".join([job.reason or "it was canceled", *job.problems[:1]])
        raise from_proto(pb.Error(kind=job.error_kind, op=f"{spec.kind} job {job.id}", detail=detail), spec.paths[0])


async def _wait(masters: Masters, job: Message) -> Message:
    """Returns a job once it has ended. It gives up if the job cannot run for the client's timeout."""
    pause, runnable_at = _FIRST_POLL_SECONDS, time.monotonic()
    while job.state not in _ENDED:
        await asyncio.sleep(pause)
        pause = min(1.5 * pause, _MAX_POLL_SECONDS)
        job = await masters.call("Jobs/Get", pb.GetJobRequest(id=job.id), pb.Job)

        if not job.no_executor and job.state != pb.JOB_PAUSED:
            runnable_at = time.monotonic()
        elif time.monotonic() - runnable_at > masters.timeout:
            cause = "no worker is running jobs: start one, or check executor.tasks" if job.no_executor else "it is paused"
            raise make_error("DEADLINE_EXCEEDED", f"job {job.id} cannot run, because {cause}", job.spec.paths[0])
    return job
