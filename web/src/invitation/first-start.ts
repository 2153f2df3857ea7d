import type { ArchiveView } from '../../../src/api/schemas/archives.ts';

/** How an owner starts the unpacked archive, and what the system says about a program without a signature. */
export const FIRST_START: Readonly<
  Record<ArchiveView['system'], { readonly start: string; readonly warning: string }>
> = {
  windows: {
    start:
      'Right-click the downloaded file, and choose “Extract All”. In the new folder, double-click “Open Heliotrope”.',
    warning:
      'Heliotrope is not signed, so Windows may say “Windows protected your PC” or “The publisher could not be verified”. If you trust this community, choose “More info” and “Run anyway”, or “Run”.',
  },
  macos: {
    start: 'Double-click the downloaded file. In the new folder, double-click “Open Heliotrope”.',
    warning:
      'Heliotrope is not signed, so macOS says “Not Opened”, because Apple could not verify that it is free of malware. If you trust this community, choose “Done”, open System Settings → Privacy & Security, and choose “Open Anyway”.',
  },
  linux: {
    start:
      'Right-click the downloaded file, and choose “Extract”. In the new folder, right-click “Open Heliotrope”, and choose “Run as a Program”.',
    warning:
      'Heliotrope is not signed, so your file manager may ask whether you trust it. If you trust this community, choose “Execute” or “Allow Launching”.',
  },
};
