/** The other programs that tests need. Each is named by its script in scripts/install/. */
import { isatty } from 'node:tty';
import { run } from './steps.ts';

const FROM_DEBIAN = {
  chromium: 'Chromium for the browser tests',
  postgres: 'PostgreSQL for the store tests',
  'meter-servers': 'Servers for the meter tests',
  prometheus: 'Prometheus for the metrics test',
  shellcheck: 'ShellCheck for the deployment tests',
  compiler: 'A C++ compiler for the traced GPU',
};
const FROM_REGISTRIES = {
  pytorch: 'PyTorch for the engine, training loop and export tests',
  seaweedfs: 'SeaweedFS for the S3 tests',
  'llama-cpp': 'llama.cpp for the export tests',
  kubernetes: 'kustomize and schemas for the manifest tests',
  actionlint: 'actionlint for the workflow test',
  'dp-accounting': "Google's dp-accounting for the privacy test",
  tensorboard: 'TensorBoard for the event file tests',
};
const FOR_REAL_SUITE = {
  'lm-eval': 'lm-eval for the task tests',
  'openai-frameworks': 'LangChain and LiteLLM for the OpenAI API',
  mlflow: 'MLflow for the tracker test',
  ollama: 'Ollama for the Modelfile test',
  'home-assistant': 'Home Assistant',
  'modbus-server': 'pymodbus for the Modbus tests',
  kernels: 'flash-linear-attention for the kernel tests',
  'oldest-python': 'The oldest supported Python, for torchtitan and the released islands',
  torchtitan: 'torchtitan for the cluster loop tests',
  deepspeed: 'DeepSpeed for the cluster loop tests',
  'akash-sdk': "Akash's SDL validator",
  'openadr-vtn': 'OpenLEADR for the OpenADR tests',
  desktops: 'mutter and Xvfb for the idle detection tests',
  proxies: 'nginx, Caddy and Squid for the proxy tests',
  'namespace-tools': 'nftables and libfaketime for the community test',
  'cluster-tools': 'Slurm and an SSH server for the deployment and tunnel tests',
  wine: 'Wine and Node for the Windows tests',
  'wine-python': 'Python and PyTorch for the Windows tests',
};

const TITLES = { ...FROM_DEBIAN, ...FROM_REGISTRIES, ...FOR_REAL_SUITE };

export const INTEGRATION_PROGRAMS: readonly string[] = Object.keys({ ...FROM_DEBIAN, ...FROM_REGISTRIES });
export const ALL_PROGRAMS: readonly string[] = Object.keys(TITLES);

/**
 * Installs those that are missing, one at a time.
 *
 * @param interactive whether an installer may ask on the terminal
 * @returns the scripts that failed
 */
export async function installPrograms(scripts: readonly string[], interactive = isatty(0)): Promise<string[]> {
  const failed: string[] = [];
  for (const [script, title] of Object.entries(TITLES)) {
    if (!scripts.includes(script)) continue;
    if (!(await run(title, ['node', `scripts/install/${script}.mjs`], { interactive }))) failed.push(script);
  }
  return failed;
}

/**
 * Installs the programs of the integration tier beside other work. Installers mostly wait for the network or the disk,
 * so two run at a time, but apt admits only one. That tier repeats an installation that failed here, and counts it.
 */
export async function prefetchPrograms(): Promise<void> {
  await Promise.all([FROM_DEBIAN, FROM_REGISTRIES].map((group) => installPrograms(Object.keys(group), false)));
}
