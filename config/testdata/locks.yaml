lockers:
  reports:
    url: ${REPORTS_URL:-memory://reports}?ttl=15s
    purpose: efficiency
    records: true
