/**
 * Tools for testing deploy/kubernetes: kustomize (standalone or in kubectl) renders the manifests, and
 * kubernetes-validate checks them against the Kubernetes schemas. Missing tools are installed into `.heliotrope/`:
 * kustomize from conda-forge if micromamba is available, the validator from PyPI.
 *
 * Usage: node scripts/install/kubernetes.mjs     exit status 0 if both are available
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { condaProgram, installFromConda, succeeds } from './conda.mjs';
import { preparePython } from './python.mjs';

const SCHEMAS = 'kubernetes-validate==1.37.0';
const folder = path.resolve(import.meta.dirname, '../../.heliotrope');
const own = condaProgram('kustomize');
const validator = path.join(folder, 'python', 'bin', 'kubernetes-validate');
/** Call the interpreter explicitly: the script's shebang has an absolute path, which breaks if the folder moves. */
const validate = [path.join(folder, 'python', 'bin', 'python'), validator];

/**
 * @returns {{render: readonly string[], validate: readonly string[]} | undefined} the commands that render a folder and
 * validate the result
 */
export function findKubernetesTools() {
  const candidates = [
    [own, 'build'],
    ['kustomize', 'build'],
    ['kubectl', 'kustomize'],
  ];
  const render = candidates.find(([program, what]) => succeeds(program, what, '--help'));
  return render === undefined || !existsSync(validator) ? undefined : { render, validate };
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (!succeeds('kustomize', 'version') && !succeeds('kubectl', 'kustomize', '--help') && !existsSync(own))
    installFromConda('kustomize');
  preparePython([], [SCHEMAS]);
  const found = findKubernetesTools();
  process.stdout.write(
    found === undefined
      ? 'kustomize or kubernetes-validate is missing: the manifests of deploy/kubernetes are not checked.\n'
      : `Kubernetes: ${found.render.join(' ')}, ${found.validate.join(' ')}\n`,
  );
  process.exitCode = found === undefined ? 1 : 0;
}
