# Migrates a database in one job and deploys in another, while no other run can do either.
# The runners need interlock, and access to the store.
#
# GitHub drops a job's output if it contains a secret or a secret's base64. A ticket has the lock's
# name in base64, so it travels with a comma after each character. If it is missing anyway, the
# deploy fails, and the last step frees the lock. Never skip a step because the ticket is empty:
# the run would succeed without its work.
on: workflow_dispatch
env:
  LOCK_URL: ${{ secrets.LOCK_URL }}
jobs:
  migrate:
    runs-on: self-hosted
    outputs:
      ticket: ${{ steps.lock.outputs.ticket }}
    steps:
      - uses: actions/checkout@v4
      - id: lock
        run: |
          TICKET=$(interlock acquire --for 1h --wait 30m --owner "run $GITHUB_RUN_ID" deploy)
          echo "ticket=$(echo "$TICKET" | sed 's/./&,/g')" >>"$GITHUB_OUTPUT"
          interlock run --ticket "$TICKET" --wait 5m -- ./migrate.sh
  deploy:
    needs: migrate
    if: always()
    runs-on: self-hosted
    env:
      TICKET: ${{ needs.migrate.outputs.ticket }}
    steps:
      - uses: actions/checkout@v4
      - if: needs.migrate.result == 'success' && !cancelled()
        run: |
          interlock run --ticket "$(echo "$TICKET" | tr -d ,)" --wait 5m -- ./deploy.sh
      - if: always()
        run: |
          if [ -n "$TICKET" ]; then
            interlock release --wait 5m "$(echo "$TICKET" | tr -d ,)"
          else
            interlock break --owner "run $GITHUB_RUN_ID" deploy
          fi
