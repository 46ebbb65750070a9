#!/usr/bin/env bash
# Follows docs/operate/kubernetes.md on a control plane on loopback, with restricted Pod Security. There is no kubelet.
. tests/hosts/common.sh
tools=$cache/kubernetes
PATH=$tools/bin:$PATH
if ! hash etcd helm kubectl kube-apiserver kube-controller-manager 2>/dev/null; then
  command -v micromamba >/dev/null || fail "install micromamba, or else etcd, Helm and the programs of Kubernetes"
  micromamba create --quiet --yes --prefix "$tools" --override-channels --channel conda-forge \
    kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm etcd
  hash -r
fi
read -r etcd peer api < <(scripts/free_ports.py 3 $$)
ln -s "$PWD/deploy" "$work"
cd "$work"
# No command may reach the user's cluster.
unset "${!HELM_@}" "${!KUBERNETES_@}"
export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/kubecache

# Runs a code block of the manual, after the sed script $3.
follow() { manual "$1" "$2" | sed "s/YOUR_REGISTRY/registry.example/; ${3:-}" | bash -euvo pipefail; }
upgrade() { follow operate/kubernetes 'helm install' 's/helm install/helm upgrade/'; }
field() { kubectl get "$1" --output "jsonpath={$2}"; }
has() { [ "$(field "$1" "$2")" = "$3" ] || fail "$1 has $2 $(field "$1" "$2"), expected $3"; }

step 'start the control plane'
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
openssl genrsa -out accounts.key
etcd --{listen,advertise}-client-urls="http://127.0.0.1:$etcd" --listen-peer-urls "http://127.0.0.1:$peer" &>etcd.log &
kube-apiserver --etcd-servers "http://127.0.0.1:$etcd" --{bind,advertise}-address=127.0.0.1 --secure-port "$api" \
  --endpoint-reconciler-type none --cert-dir . --token-auth-file tokens.csv \
  --service-account-{key,signing-key}-file=accounts.key --service-account-issuer "https://127.0.0.1:$api" &>api.log &
kubectl config set-cluster test --server "https://127.0.0.1:$api" --certificate-authority apiserver.crt
kubectl config set-credentials admin --token "$token"
kubectl config set-context test --cluster test --user admin
kubectl config use-context test
await kubectl get --raw /readyz
kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --leader-elect=false --flex-volume-plugin-dir plugins \
  --controllers statefulset,deployment,replicaset,serviceaccount,garbagecollector,pvc-protection,persistentvolume-binder \
  &>controllers.log &
await kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
kubectl apply --filename - <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: disks, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
allowVolumeExpansion: true
END
for disk in 0 1 2; do
  kubectl apply --filename - <<END
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk-$disk}
spec: {storageClassName: disks, capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], hostPath: {path: $work/$disk}}
END
done

step 'the pods of the chart and of the worker are admitted'
follow operate/kubernetes 'create secret'
# The cluster has no Prometheus Operator.
sed -E '/^(serviceMonitor|prometheusRule):/{n; s/true/false/}' deploy/helm/example-values.yaml >my-values.yaml
follow operate/kubernetes 'helm install'
kubectl apply --filename deploy/helm/example-worker.yaml
await has deployment/worker .status.replicas 1
await has statefulset/hooks-ankusa .status.replicas 3
await has pvc '.items[*].status.phase' 'Bound Bound Bound'
pods=$(field pods '.items[*].metadata.uid')

step 'a changed source restarts no pod'
sed -i 's/worker:8080/worker:8081/' my-values.yaml
upgrade
field configmap/hooks-ankusa .data | grep --count worker:8081
has statefulset/hooks-ankusa .metadata.generation 1

step 'the volumes grow, and the pods stay'
follow reference/process 'kubectl patch'
echo 'persistence: {size: 20Gi}' >>my-values.yaml
upgrade
await has statefulset/hooks-ankusa .status.updatedReplicas 3
has pvc '.items[*].spec.resources.requests.storage' '20Gi 20Gi 20Gi'
has pods '.items[*].metadata.uid' "$pods"

step 'the copy of a pod for drain and salvage is admitted'
follow reference/process '>copy.json'
pod=hooks-ankusa-2 follow reference/process 'apply --filename copy.json' '/kubectl wait/d'
kubectl delete pod hooks-ankusa-2
upgrade
await has statefulset/hooks-ankusa .status.replicas 3

step 'a pod gets a new claim for a lost volume'
follow operate/kubernetes 'delete pvc'
await has pvc '.items[*].status.phase' 'Bound Bound Pending'
await kubectl get pod hooks-ankusa-2
