# Cron job
# Runs every five minutes, never twice at once. To run it now: peer create job now --from cronjob/report
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "*/5 * * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: report
            image: busybox:1.37
            command: [sh, -c, 'echo "the report of $(date)"']
            resources:
              requests: {cpu: 10m, memory: 16Mi}
