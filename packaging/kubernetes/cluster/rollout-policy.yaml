# Makes a rolling update of lockd respect its disruption budget. It needs Kubernetes 1.30.
#
# One copy serves all namespaces. It is not in lockd.yaml, so that an installation needs no
# cluster-scoped rights, and deleting one installation leaves the others protected. Leave it in
# place when you uninstall: if it is deleted and created again, it can see outdated budgets until
# the API server restarts.
#
# It protects only pods that have the label `app: lockd`, and a budget that selects it. The
# controller must use its own service account (`--use-service-account-credentials`).
#
# Kubernetes 1.34 waits for `minReadySeconds` after each new pod, so that clients can reconnect.
# Version 1.31 does not wait, so prefer `OnDelete` there if you have thousands of clients.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: lockd-rollout
spec:
  failurePolicy: Fail
  paramKind: { apiVersion: policy/v1, kind: PodDisruptionBudget }
  matchConstraints:
    objectSelector:
      matchLabels: { app: lockd }
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }
  matchConditions:
    - name: by-the-stateful-set-controller
      expression: >-
        request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
  variables:
    - name: isReady
      expression: >-
        oldObject.status.?conditions.orValue([]).exists(it,
          it.type == 'Ready' && it.status == 'True')
    - name: selector
      expression: params.spec.?selector.?matchLabels.orValue({})
    - name: isInBudget
      expression: >-
        'app' in variables.selector && variables.selector.all(key,
          key in oldObject.metadata.labels &&
          oldObject.metadata.labels[key] == variables.selector[key])
    - name: isBudgetCurrent
      expression: params.status.?observedGeneration.orValue(0) == params.metadata.generation
    # With `maxUnavailable`, `expectedPods` is the StatefulSet's `replicas` as of the last change
    # to a pod.
    - name: isScaledAway
      expression: >-
        has(params.spec.maxUnavailable) &&
        int(oldObject.metadata.name.find('[0-9]+$')) >= params.status.expectedPods
  validations:
    - expression: >-
        !variables.isReady || !variables.isInBudget ||
        variables.isBudgetCurrent &&
        (params.status.disruptionsAllowed > 0 || variables.isScaledAway)
      reason: Forbidden
      message: the disruption budget protects this pod until all other members are ready
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: lockd-rollout
spec:
  policyName: lockd-rollout
  validationActions: [Deny]
  paramRef:
    # Every budget in the pod's namespace, as an overlay may have renamed ours.
    selector: {}
    # `Deny` ignores `matchConditions`, so nobody could delete the pods after an uninstallation.
    parameterNotFoundAction: Allow
