lockers:
  # A second holder would only repeat a report.
  reports:
    url: ${LOCK_URL}?prefix=shop
    purpose: efficiency
    # With a store of its own, to start while that is down:
    # start_if_down: true

  # A second holder could oversell, so a store without fencing tokens is refused at startup.
  stock:
    # max_wait leaves a buyer who gets the lock the time to use it.
    url: ${LOCK_URL}?prefix=shop&max_wait=${MAX_WAIT:-5s}
    purpose: correctness
    # The weakest tokens to accept. volatile lets you try every store.
    # In production, require durable or consensus.
    fencing: volatile
