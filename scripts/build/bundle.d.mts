export const BUNDLED_CLI: string;
export function bundle(options?: { readonly isPackage?: boolean; readonly output?: string }): Promise<void>;
