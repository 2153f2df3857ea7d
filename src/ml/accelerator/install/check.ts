import { execFile } from 'node:child_process';
import { foreignCode } from '../../../util/foreign-errors.ts';
import { MIN_PYTHON } from './builds.ts';
import { type Pytorch, pythonEnvironment } from './environment.ts';

export type Health =
  | { readonly ok: true; readonly torch: string; readonly python: string }
  | { readonly ok: false; readonly problem: string };

/** A first import of PyTorch compiles its modules, while a virus scanner may read every library. */
const CHECK_TIMEOUT_MS = 600_000;

/** Compares each installed file with the size in its package's RECORD. Packages overwrite each other's `__init__.py`. */
const CHECK_FILES = `
import csv, importlib.metadata, os, sys
for package in importlib.metadata.distributions():
    for name, _, size in csv.reader((package.read_text("RECORD") or "").splitlines()):
        file = package.locate_file(name)
        is_shared = name.endswith("__init__.py") or name.startswith("..") or "/" not in name
        if os.name == "nt" and len(str(file)) >= 260:
            continue  # Python cannot open it unless long paths are enabled.
        if size and (not os.path.exists(file) or (os.path.getsize(file) < int(size) and not is_shared)):
            sys.exit(f"{name} is missing or truncated")
`;

const CHECK_IMPORTS = `
import platform, sys
if sys.version_info < (3, ${MIN_PYTHON}):
    sys.exit(f"it has Python {platform.python_version()}, and Heliotrope needs 3.${MIN_PYTHON} or later")
import numpy, safetensors, torch
if (torch.ones(2, 2) @ torch.ones(2, 2)).sum().item() != 8:
    sys.exit("a matrix product gave a wrong result")
print(torch.__version__, platform.python_version())
`;

/** Checks that PyTorch loads and computes on the CPU, and that a managed install has all of its files. */
export function checkPytorch(
  { python, source }: Pick<Pytorch, 'python' | 'source'>,
  environment: NodeJS.ProcessEnv,
  signal?: AbortSignal,
): Promise<Health> {
  const args = source === 'managed' ? ['-I', '-c', CHECK_FILES + CHECK_IMPORTS] : ['-c', CHECK_IMPORTS];
  const options = { env: pythonEnvironment(environment), timeout: CHECK_TIMEOUT_MS, windowsHide: true, signal };
  const lastLine = (text: string): string => text.trim().split(/\r?\n/).at(-1)!.slice(0, 300);
  return new Promise((resolve, reject) => {
    execFile(python, args, options, (error, stdout, stderr) => {
      if (signal?.aborted) return reject(signal.reason);
      const [, torch, version] = /^(\S+) (3\.\S+)$/.exec(lastLine(stdout)) ?? [];
      if (error === null && torch !== undefined) return resolve({ ok: true, torch, python: version! });
      if (error?.code === 'ENOENT') return resolve({ ok: false, problem: `${python} does not exist` });
      if (error?.code === 'EACCES') return resolve({ ok: false, problem: `${python} is not an executable file` });
      const problem =
        lastLine(stderr).replace(/\.$/, '') || `${python} ended with ${error?.signal ?? error?.code ?? 'no output'}`;
      // Windows does not include the runtime library that PyTorch links to.
      const hint =
        foreignCode('python', problem) === 'missing-dll' ? ' (install the Microsoft Visual C++ Redistributable)' : '';
      resolve({ ok: false, problem: problem + hint });
    });
  });
}
