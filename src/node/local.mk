noinst_LIBRARIES += libnode.a

libnode_a_SOURCES = \
    include/trilith/node/admin.h \
    include/trilith/node/node.h \
    include/trilith/node/requests.h \
    include/trilith/node/status.h

libnode_a_SOURCES += \
    src/node/events.c \
    src/node/open.c \
    src/node/status.c \
    src/node/turn.c

libnode_a_SOURCES += \
    src/node/cluster/bootstrap.c \
    src/node/cluster/bootstrap_message.c \
    src/node/cluster/change.c \
    src/node/cluster/cluster.h \
    src/node/cluster/follow.c \
    src/node/cluster/joiner.c \
    src/node/cluster/members.c \
    src/node/cluster/readiness.c \
    src/node/cluster/replace.c \
    src/node/cluster/replicas.c \
    src/node/cluster/spare.c \
    src/node/cluster/state.h

libnode_a_SOURCES += \
    src/node/fetch/backfill.c \
    src/node/fetch/checkpoint.c \
    src/node/fetch/fetch.c src/node/fetch/fetch.h \
    src/node/fetch/locks.c \
    src/node/fetch/past.c \
    src/node/fetch/proof.c \
    src/node/fetch/state.h \
    src/node/fetch/view.c \
    src/node/fetch/watch.c

libnode_a_SOURCES += \
    src/node/host/archives.c \
    src/node/host/condition.c src/node/host/condition.h \
    src/node/host/core.c \
    src/node/host/effects.c \
    src/node/host/free_space.c \
    src/node/host/history_demand.c \
    src/node/host/host.c src/node/host/host.h \
    src/node/host/log_batch.c \
    src/node/host/patience.c \
    src/node/host/prefetch.c \
    src/node/host/retention.c \
    src/node/host/state.h

libnode_a_SOURCES += \
    src/node/leadership/leader.c \
    src/node/leadership/leadership.h \
    src/node/leadership/state.h \
    src/node/leadership/transfer.c

libnode_a_SOURCES += \
    src/node/maintenance/defrag.c \
    src/node/maintenance/maintenance.h \
    src/node/maintenance/recheck.c \
    src/node/maintenance/repair.c \
    src/node/maintenance/scrub.c \
    src/node/maintenance/state.h

libnode_a_SOURCES += \
    src/node/outbox/outbox.c src/node/outbox/outbox.h \
    src/node/outbox/state.h

libnode_a_SOURCES += \
    src/node/peers/clocks.c \
    src/node/peers/commit_times.c \
    src/node/peers/digests.c \
    src/node/peers/disk_state.c \
    src/node/peers/faults.c \
    src/node/peers/formats.c \
    src/node/peers/pace.c \
    src/node/peers/peers.h \
    src/node/peers/reports.c \
    src/node/peers/space.c \
    src/node/peers/state.h \
    src/node/peers/voters.c

libnode_a_SOURCES += \
    src/node/replica/apply.c \
    src/node/replica/flush.c \
    src/node/replica/lifecycle.c \
    src/node/replica/replica.h \
    src/node/replica/state.h \
    src/node/replica/throttle.c \
    src/node/replica/sweep.c

libnode_a_SOURCES += \
    src/node/requests/coordinator.c \
    src/node/requests/delay.c \
    src/node/requests/expiry.c \
    src/node/requests/forward.c \
    src/node/requests/log_damage.c \
    src/node/requests/log_query.c \
    src/node/requests/read.c \
    src/node/requests/recovery.c \
    src/node/requests/renewals.c \
    src/node/requests/requests.h \
    src/node/requests/state.h \
    src/node/requests/sweep.c \
    src/node/requests/tentative.c \
    src/node/requests/wait.c \
    src/node/requests/write.c

libnode_a_SOURCES += \
    src/node/rules/flush_costs.c src/node/rules/flush_costs.h \
    src/node/rules/freeze.c src/node/rules/freeze.h \
    src/node/rules/health.c src/node/rules/health.h \
    src/node/rules/interval_tree.c src/node/rules/interval_tree.h \
    src/node/rules/steady_clock.c src/node/rules/steady_clock.h \
    src/node/rules/lease_clock.c src/node/rules/lease_clock.h \
    src/node/rules/log_time.c src/node/rules/log_time.h \
    src/node/rules/send_rate.c src/node/rules/send_rate.h \
    src/node/rules/wake.h

libnode_a_SOURCES += \
    src/node/snapshot/backup.c \
    src/node/snapshot/copy.c \
    src/node/snapshot/delegate.c \
    src/node/snapshot/install.c \
    src/node/snapshot/job.c \
    src/node/snapshot/long_job.c \
    src/node/snapshot/rebuild.c \
    src/node/snapshot/receive.c \
    src/node/snapshot/send.c \
    src/node/snapshot/snapshot.h \
    src/node/snapshot/state.h
