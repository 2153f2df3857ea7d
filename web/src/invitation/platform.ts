import type { ArchiveView } from '../../../src/api/schemas/archives.ts';

export type Platform = Pick<ArchiveView, 'system' | 'architecture'>;

export interface BrowserFacts {
  readonly userAgent: string;
  readonly maxTouchPoints: number;
  /** The client hint of that name, which only Chromium gives. */
  readonly architecture?: string | undefined;
}

/** The visitor's platform; undefined on a phone, a tablet or another system for which no archive is built. */
export function platformOf({ userAgent, maxTouchPoints, architecture }: BrowserFacts): Platform | undefined {
  if (/Android|iPhone|iPad|CrOS/.test(userAgent)) return undefined;
  // An iPad presents itself as a Mac, and every Mac as one with an Intel processor.
  if (/Macintosh/.test(userAgent))
    return maxTouchPoints > 1 ? undefined : { system: 'macos', architecture: architecture === 'x86' ? 'x64' : 'arm64' };
  const system = /Windows/.test(userAgent) ? 'windows' : /Linux/.test(userAgent) ? 'linux' : undefined;
  return system && { system, architecture: architecture === 'arm' || /aarch64/.test(userAgent) ? 'arm64' : 'x64' };
}

export function archiveFor(
  archives: readonly ArchiveView[],
  { system, architecture }: Platform,
): ArchiveView | undefined {
  const built = (wanted: string) => archives.find((each) => each.system === system && each.architecture === wanted);
  // Windows on ARM runs x64 programs.
  return built(architecture) ?? (system === 'windows' ? built('x64') : undefined);
}
