"""Timers, enqueue once and erasure, for any driver. `call(name, …)` awaits a public function."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from uuid import uuid4

from commitsend import Erased

AT = datetime(2100, 1, 2, 3, 4, 5, 6, UTC)
HOUR = timedelta(hours=1)
TEXT = "Zü🦀 '\"\\%s"


def hours_until(time):
    return round((time - datetime.now(UTC)) / HOUR)


async def timers(call):
    name = f"{TEXT}{uuid4()}"
    options = {"key": TEXT, "headers": {"h": TEXT}, "content_type": "a/b"}
    id = await call("set_timer", name, "t", b"\0\xff", at=AT, **options)
    timer = await call("pending_timer", name)
    assert (timer.id, timer.topic, timer.payload, timer.deliver_after) == (id, "t", b"\0\xff", AT)
    assert {option: getattr(timer, option) for option in options} == options

    for max_wait, expected in [(None, 24), (2 * HOUR, 2)]:
        await call("set_timer", name, "t", [expected], after=24 * HOUR, max_wait=max_wait)
        timer = await call("pending_timer", name)
        assert (timer.json(), hours_until(timer.deliver_after)) == ([expected], expected)

    daily = {"cron": "0 9 * * mon-fri", "time_zone": "Europe/Berlin"}
    id = await call("set_timer", name, "t", 1, **daily)
    assert await call("set_timer", name, "t", 2, **daily) == id
    assert await call("set_timer", name, "t", 3, cron=daily["cron"]) != id

    assert await call("cancel_timer", name) is True
    assert await call("cancel_timer", name) is False
    assert await call("pending_timer", name) is None


async def once_and_erase(call):
    key, id = f"{TEXT}{uuid4()}", uuid4()
    once = {"dedup_key": key, "dedup_window": HOUR, "key": key}
    assert await call("enqueue_once", "t", 1, id=id, delay=HOUR, **once) == id
    assert await call("enqueue_once", "t", 2, **once) == id
    other = await call("enqueue_once", "u", 3, dedup_key=key, dedup_window=HOUR)
    await call("enqueue", "t", 4, headers={"user": key})
    await call("set_timer", key, "t", 5, key=key, at=AT)

    subjects = {"keys": [key], "headers": {"user": [key]}, "ids": [other]}
    preview = await call("erase", dry_run=True, topics=["t"], **subjects)
    assert replace(preview, unsent=0) == Erased(messages=2, timers=1)
    assert replace(await call("erase", **subjects), unsent=0) == Erased(messages=3, timers=1)
    assert await call("pending_timer", key) is None
