noinst_LIBRARIES += libplacement.a
libplacement_a_SOURCES = src/placement/healer.h src/placement/placement_change.c src/placement/placement_demote.c \
    src/placement/placement_heal.c src/placement/placement_plan.c src/placement/placement_voters.c \
    src/placement/plan.h src/placement/zones.c include/trilith/placement/placement_change.h \
    include/trilith/placement/placement_heal.h include/trilith/placement/placement_plan.h \
    include/trilith/placement/zones.h
