/**
 * What the test of deploy/kubernetes needs: kustomize (alone, or in kubectl), which renders the manifests, and kubernetes-validate with the schemas of Kubernetes. What is
 * missing is installed into `.heliotrope/`: kustomize from conda-forge where there is micromamba, the schemas from PyPI.
 *
 * Usage: node scripts/kubernetes.mjs     exit status 0 when both are there
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { condaProgram, installFromConda, succeeds } from './conda.mjs';
import { preparePython } from './python.mjs';

const SCHEMAS = 'kubernetes-validate==1.37.0';
const folder = path.resolve(import.meta.dirname, '../.heliotrope');
const own = condaProgram('kustomize');
const validator = path.join(folder, 'python', 'bin', 'kubernetes-validate');
/** With its Python named: the script itself names one by its path, and folders are moved. */
const validate = [path.join(folder, 'python', 'bin', 'python'), validator];

/** @returns {{render: readonly string[], validate: readonly string[]} | undefined} the command that renders a folder, and the one that looks at the result */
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
  if (!existsSync(validator)) preparePython('', [SCHEMAS]);
  const found = findKubernetesTools();
  process.stdout.write(
    found === undefined
      ? 'No kustomize, or no kubernetes-validate: the manifests of deploy/kubernetes are not checked.\n'
      : `Kubernetes: ${found.render.join(' ')}, ${found.validate.join(' ')}\n`,
  );
  process.exitCode = found === undefined ? 1 : 0;
}
