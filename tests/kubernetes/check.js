// Checks manifests against the types that Kubernetes and the Prometheus operator publish. An unknown field is an error.
//
// Each manifest becomes an expression of its type, and the TypeScript compiler checks it.
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { parseAllDocuments } from "yaml";

// The resource is shipped with a list in place of the image, so that the API server refuses it unedited.
const withImage = (text) => text.replace("&image []", "&image hushwire");

const code = process.argv.slice(2).flatMap((file) =>
  // Kubernetes reads YAML 1.1, where 0400 is octal.
  parseAllDocuments(withImage(readFileSync(file, "utf8")), { version: "1.1" }).map((document) => {
    const manifest = document.toJS();
    const { apiVersion, kind } = manifest;
    const models = apiVersion.includes(".") ? "@kubernetes-models/prometheus-operator" : "kubernetes-models";
    const type = `import("${models}/${apiVersion}/${kind}").I${kind}`;
    return `// ${file}\n(${JSON.stringify(manifest, null, 1)}) satisfies ${type};\n`;
  }),
);
writeFileSync("node_modules/manifests.ts", code.join(""));
const options = ["--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext", "--pretty"];
const compiler = ["node_modules/typescript/bin/tsc", ...options, "node_modules/manifests.ts"];
const { status } = spawnSync(process.execPath, compiler, { stdio: "inherit" });
console.log(`${code.length} manifests checked`);
process.exit(status ?? 1);
