export const PYTHON: string;
export const installPyTorch: () => boolean;
