# Makes the template for further destinations from trilith-backup.service, its timer, or trilith-archive.service.
s|^Description=.*|& (%i)|
s|^ExecStart=.*|& --backup-config /etc/trilith/backup.conf|
s|/etc/trilith/backup\.conf|/etc/trilith/backup-%i.conf|
s|^Wants=trilith-archive|&@%i|
