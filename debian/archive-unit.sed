# Makes trilith-archive.service from trilith-backup.service, so that both have the same restrictions.
s|^Description=.*|Description=Trilith log archive|
/^# The archiver/,/^Wants=/c\
StartLimitIntervalSec=0
/^\[Service\]/,/^ExecStart=/c\
[Service]\
# The program exits with 0 unless BACKUP_CONTINUOUS is yes, and with 2 if a setting is wrong.\
Type=exec\
ExecStart=/usr/bin/trilith archive follow\
Restart=on-failure\
RestartSec=5s\
RestartPreventExitStatus=2
# The archiver has to keep up with a busy node.
/^Nice=/d
$a\
\
[Install]\
WantedBy=multi-user.target
