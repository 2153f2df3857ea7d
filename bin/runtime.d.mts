import type { SpawnSyncOptions, SpawnSyncReturns } from 'node:child_process';

export interface InstallOptions {
  /** The folder whose `.npmrc` applies; default: the package's. */
  readonly cwd?: string;
  /** Whether npm retries a failed request; default: true. */
  readonly retry?: boolean;
}

export const ROOT: string;
export const CACHE_FOLDER: string;
export const ONNX_PLATFORMS: readonly string[];
export function findNode(): string | undefined;
export function findOnnxRuntime(): string | undefined;
export function nodePackage(platform: string, arch: string): string;
export function isOnnxFileNeeded(file: string, platform: string, arch: string): boolean;
export function unpackNode(folder: string, platform: string, arch: string, options?: InstallOptions): Promise<void>;
export function unpackOnnxRuntime(
  folder: string,
  platform: string,
  arch: string,
  options?: InstallOptions,
): Promise<void>;
export function installNode(options?: InstallOptions): Promise<void>;
export function installOnnxRuntime(options?: InstallOptions): Promise<void>;
export function runNpm(args: readonly string[], options: SpawnSyncOptions): SpawnSyncReturns<string | Buffer>;
