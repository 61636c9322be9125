# The config file of the command's invocations. The manual's examples use its name and its entries.
x-defaults: &defaults
  purpose: efficiency
  records: true
lockers:
  reports:
    <<: *defaults
    url: ${LOCK_URL}?prefix=${STAGE:-shop}&ttl=15s
    second_url: ${NEW_URL:-}
    copy_records: [nightly]
  inventory:
    url: ${LOCK_URL}?prefix=stock&fencing=counter
    purpose: correctness
    fencing: volatile
    tickets: true
    ttls: [20s, 5m]
