# The worker of the Compose and Helm examples.
FROM python:3.15-slim
WORKDIR /worker
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt
COPY worker.py .
ENV WORKER_IP=0.0.0.0
USER 65534
EXPOSE 8080
# As process 1, Python would ignore SIGTERM.
STOPSIGNAL SIGINT
CMD ["python", "worker.py"]
