lockers:
  # A second holder would only repeat a report.
  reports:
    url: redis://localhost:6379?prefix=shop
    purpose: efficiency
    # To start while this store is down, unless stock has the same URL:
    # start_if_down: true

  # A second holder could oversell, so a store without fencing tokens is refused at startup.
  stock:
    # max_wait leaves a buyer who gets the lock the time to use it.
    url: etcd://localhost:2379?prefix=shop&max_wait=${MAX_WAIT:-5s}
    purpose: correctness
    # The weakest tokens to accept. volatile lets you try every store.
    # In production, require durable or consensus.
    fencing: volatile
