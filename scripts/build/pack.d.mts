export function pack(
  folder: string,
  archive: string,
  options: { readonly executables: readonly string[]; readonly level: number },
): void;
export function homeArchiveName(version: string, platform: string): string;
