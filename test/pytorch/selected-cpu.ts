/**
 * The value of `join --selected` for PyTorch on the CPU, as `train` passes it. The island then skips the self-test, which
 * starts a Node process and a Python process.
 */
export const selectedCpu = (python: string, gpus = 1, env: Readonly<Record<string, string>> = {}): string =>
  JSON.stringify({ device: 'cpu', pytorch: { python, device: 'cpu', gpus, env }, mayFallBack: false });
