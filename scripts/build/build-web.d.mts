export function isWebCurrent(): boolean;
export function buildWeb(options?: { readonly force?: boolean }): Promise<void>;
