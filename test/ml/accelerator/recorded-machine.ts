import type { CommandResult, SystemProbe } from '../../../src/ml/accelerator/gpus/probe.ts';

export interface Recording {
  readonly platform?: NodeJS.Platform;
  readonly release?: string;
  readonly environment?: NodeJS.ProcessEnv;
  /** By program: its output, or a function of its arguments. */
  readonly commands?: Readonly<Record<string, string | ((args: readonly string[]) => CommandResult)>>;
  readonly files?: Readonly<Record<string, string>>;
}

/** A machine with 64 GB of memory that has only the given programs and files. */
export function recordedMachine({ commands = {}, files = {}, ...rest }: Recording): SystemProbe {
  return {
    platform: 'linux',
    release: '6.8.0-52-generic',
    memoryBytes: 64e9,
    environment: {},
    ...rest,
    async run(program, args) {
      const command = commands[program];
      return typeof command === 'string' ? { ok: true, output: command } : command?.(args);
    },
    read: (file) => files[file],
    list: (folder) => [
      ...new Set(
        Object.keys(files)
          .filter((file) => file.startsWith(`${folder}/`))
          .map((file) => file.slice(folder.length + 1).split('/')[0]!),
      ),
    ],
    canWrite: (file) => Object.hasOwn(files, file),
  };
}
