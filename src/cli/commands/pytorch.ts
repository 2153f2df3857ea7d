import type { Command } from 'commander';
import { detectGpus } from '../../ml/accelerator/gpus/detect.ts';
import { describeGpu } from '../../ml/accelerator/gpus/gpu.ts';
import { systemProbe } from '../../ml/accelerator/gpus/probe.ts';
import { type BuildChoice, chooseBuilds, describeBuild, PACKAGES } from '../../ml/accelerator/install/builds.ts';
import { checkPytorch } from '../../ml/accelerator/install/check.ts';
import {
  findManaged,
  findPytorch,
  type ManagedPytorch,
  pytorchFolder,
  recordedPytorch,
  serves,
  wheelPython,
} from '../../ml/accelerator/install/environment.ts';
import { isCurrent, isUpgradable, removePytorch } from '../../ml/accelerator/install/install.ts';
import {
  addKernelsWithConsent,
  downloadSize,
  installWithConsent,
  upgradeWithConsent,
} from '../../ml/accelerator/install/obtain.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';
import { withJson } from '../common/arguments.ts';
import { confirmation } from '../common/confirm.ts';
import { type CommandContext, print, printJson, type Registrar, stopSignal, tell } from '../common/context.ts';

interface InstallOptions {
  readonly yes?: boolean;
  readonly cpu?: boolean;
  readonly index?: string;
}

export function registerPytorch({ command, finish, context, isJson }: Registrar): void {
  const pytorch = command(
    'pytorch',
    "manage Heliotrope's own copy of PyTorch, which trains on GPUs",
    '  heliotrope pytorch status\n  heliotrope pytorch install --yes',
  );
  const subcommand = (name: string, description: string): Command =>
    withJson(pytorch.command(name, { isDefault: name === 'status' }).description(description), isJson).addHelpText(
      'after',
      `\nExamples:\n  heliotrope pytorch ${name}`,
    );
  const installer = (name: 'install' | 'repair', description: string): Command =>
    subcommand(name, description)
      .option('-y, --yes', 'download without asking')
      .option('--cpu', 'ignore the GPUs')
      .option('--index <url>', 'package index to get PyTorch from (default: $HELIOTROPE_TORCH_INDEX)')
      .action(async (options: InstallOptions) => finish(await install(name, options, context())));
  installer('install', "install or upgrade the build for this machine's GPU; no Python is needed");
  subcommand('status', 'show the GPUs, and check the installed PyTorch').action(async () =>
    finish(await status(context())),
  );
  installer('repair', 'check every file of the install, and reinstall it if it is damaged');
  subcommand('remove', 'delete the install and its downloads').action(async () => finish(await remove(context())));
}

async function install(mode: 'install' | 'repair', options: InstallOptions, context: CommandContext): Promise<number> {
  const environment: NodeJS.ProcessEnv = {
    ...context.environment,
    ...(options.index ? { HELIOTROPE_TORCH_INDEX: options.index } : {}),
  };
  const recorded = recordedPytorch(environment);
  if (mode === 'repair' && recorded === undefined)
    throw new HelioError(
      'HELIO-1006',
      `${pytorchFolder(environment)} has no finished install to repair.`,
      'Run `heliotrope pytorch install`.',
    );
  const choice = chooseBuilds(options.cpu ? [] : await detectGpus(systemProbe(environment)));
  if (choice.builds.length === 0)
    throw new HelioError('HELIO-2003', choice.reasons.join(' '), 'Set HELIOTROPE_PYTHON to a Python that has PyTorch.');
  for (const reason of choice.reasons) tell(reason);
  const wheel = wheelPython(environment);
  if (wheel !== undefined) tell(`Islands use this install where the PyTorch of ${wheel} fails its self-test.`);
  else if (environment.HELIOTROPE_PYTHON)
    tell('HELIOTROPE_PYTHON is set, so islands use that Python and not this install.');

  const finished = ({ python, installed }: ManagedPytorch, changed: boolean): number => {
    if (context.json) printJson({ python, build: installed.build, changed });
    else if (!changed) print(`${describeBuild(installed.build)} is installed and works.`);
    return 0;
  };
  const signal = stopSignal();
  try {
    if (recorded !== undefined && (mode === 'repair' || !isReplaced(recorded, choice, options))) {
      const health = await checkPytorch(recorded, environment, signal);
      if (health.ok) {
        const consent = { environment, say: tell, confirm: confirmation(options.yes), signal };
        const upgraded = await addKernelsWithConsent(await upgradeWithConsent(recorded, consent), consent);
        return isUpgradable(upgraded.installed) ? 1 : finished(upgraded, upgraded !== recorded);
      }
      tell(`The install is damaged: ${health.problem}.`);
    }
    const confirm = confirmation(options.yes);
    if (confirm === undefined)
      throw new HelioError(
        'HELIO-1006',
        `There is no terminal to confirm the download of ${downloadSize(choice.builds)}.`,
        'Pass --yes.',
      );
    const obtained = await installWithConsent(choice.builds, { environment, say: tell, confirm, signal });
    if (obtained.kind === 'ready') return finished(obtained.pytorch, true);
    tell(obtained.reason);
    return 1;
  } catch (error) {
    if (!signal.aborted) throw error;
    tell('Stopped. Run the same command to continue; finished downloads are kept.');
    return 130;
  }
}

/** A GPU build is not replaced by the CPU's just because the GPU is unusable at the moment. */
function isReplaced({ installed }: ManagedPytorch, { gpus, builds }: BuildChoice, { cpu }: InstallOptions): boolean {
  const isForOtherHardware = !builds.some(({ id }) => id === installed.build.id);
  if (isForOtherHardware && gpus.length === 0 && !cpu) return false;
  const upgraded = isUpgradable(installed) ? { ...installed, packages: PACKAGES } : installed;
  return !builds.some((build) => isCurrent(upgraded, build));
}

/** @returns 1 if the PyTorch that islands would use does not work */
async function status({ environment, json }: CommandContext): Promise<number> {
  const gpus = await detectGpus(systemProbe(environment));
  const { builds, reasons, gpus: chosen } = chooseBuilds(gpus);
  const pytorch = findPytorch(environment) ?? recordedPytorch(environment);
  const health = pytorch && (await checkPytorch(pytorch, environment));
  const exitStatus = health?.ok === false ? 1 : 0;
  const [recommended] = builds;
  if (json) {
    const installed = pytorch && { source: pytorch.source, python: pytorch.python, build: pytorch.installed?.build };
    printJson({
      gpus,
      reasons,
      recommended: recommended ?? null,
      pytorch: installed ? { ...installed, health } : null,
    });
    return exitStatus;
  }
  print(`GPU      ${chosen.length === 0 ? 'none that can train' : `${chosen.length} × ${describeGpu(chosen[0]!)}`}`);
  for (const reason of reasons) print(`         ${reason}`);
  const isOfWheel = wheelPython(environment) !== undefined;
  if (pytorch === undefined || health === undefined) print('PyTorch  not installed');
  else {
    const [origin, remedy] =
      pytorch.source === 'managed'
        ? [pytorch.installed.build.label, 'Run `heliotrope pytorch repair`.']
        : isOfWheel
          ? ['this Python environment', 'Install it again with pip, or run `heliotrope pytorch install`.']
          : ['HELIOTROPE_PYTHON', 'Correct or unset HELIOTROPE_PYTHON.'];
    print(`PyTorch  ${health.ok ? `${health.torch} (${origin})` : `does not work: ${health.problem}. ${remedy}`}`);
    print(`Python   ${pytorch.python}${health.ok ? ` (${health.python})` : ''}`);
  }
  const fallback = isOfWheel ? findManaged(environment) : undefined;
  if (fallback !== undefined) print(`Fallback ${describeBuild(fallback.installed.build)}, the managed install`);
  else if (isOfWheel && chosen.length > 0)
    print('\nIf `heliotrope doctor` finds that it cannot use the GPU, run `heliotrope pytorch install`.');
  const isServed = pytorch !== undefined && (pytorch.source === 'own' || serves(pytorch.installed, builds));
  if (recommended !== undefined && !isServed)
    print(`\n\`heliotrope pytorch install\` downloads ${describeBuild(recommended)}, ${downloadSize(builds)}.`);
  return exitStatus;
}

async function remove({ environment, json }: CommandContext): Promise<number> {
  const removedBytes = await removePytorch({ environment, say: tell });
  const folder = pytorchFolder(environment);
  if (json) printJson({ folder, removedBytes });
  else
    print(removedBytes === 0 ? `Nothing is installed in ${folder}.` : `Deleted ${bytes(removedBytes)} in ${folder}.`);
  return 0;
}
