export function launchersFor(
  system: string,
  version: string,
): { readonly program: string; readonly files: Readonly<Record<string, string>> };
