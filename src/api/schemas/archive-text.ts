import type { ArchiveView } from './archives.ts';

const SYSTEM_NAMES: Readonly<Record<ArchiveView['system'], string>> = {
  windows: 'Windows',
  macos: 'macOS',
  linux: 'Linux',
};

export function platformText({ system, architecture }: Pick<ArchiveView, 'system' | 'architecture'>): string {
  if (system === 'macos') return `macOS (${architecture === 'arm64' ? 'Apple silicon' : 'Intel'})`;
  return `${SYSTEM_NAMES[system]}${architecture === 'arm64' ? ' (ARM)' : ''}`;
}
