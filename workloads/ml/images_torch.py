"""Trains an image model with PyTorch's DataLoader, which reads, decodes, crops and flips each JPEG file."""

import io
import os

import torch
from PIL import Image
from torchvision import transforms

import common


class Images(torch.utils.data.Dataset):
    """Yields each transformed image with its label and a hash of its bytes."""

    transform = transforms.Compose([transforms.RandomResizedCrop(224), transforms.RandomHorizontalFlip(), transforms.ToTensor()])

    def __init__(self, files, epoch):
        self.files, self.names, self.epoch = files, files.index()["images"], epoch

    def __len__(self):
        return len(self.names)

    def __getitem__(self, i):
        name, label = self.names[i]
        data = self.files.read(name)
        # Each loader has its own generator, so the crops would otherwise depend on the number of loaders.
        torch.default_generator.manual_seed(self.epoch * len(self) + i)
        return self.transform(Image.open(io.BytesIO(data)).convert("RGB")), label, common.digest(data)


def main():
    args = common.arguments(__doc__)
    torch.set_num_threads(1)
    torch.manual_seed(args.epoch)
    model = torch.nn.Sequential(torch.nn.AvgPool2d(16), torch.nn.Flatten(), torch.nn.Linear(3 * 14 * 14, 10))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.05, momentum=0.9)
    path = os.path.join(args.checkpoint, "model.pt")
    if args.epoch > 0:
        saved = torch.load(path)
        model.load_state_dict(saved["model"])
        optimizer.load_state_dict(saved["optimizer"])
    dataset = Images(common.Files(args.data), args.epoch)
    torch.multiprocessing.set_start_method("fork")  # Otherwise the epoch would wait for the loaders to import PyTorch.
    loader = torch.utils.data.DataLoader(dataset, batch_size=32, shuffle=True, num_workers=args.loaders)
    epoch = common.Epoch(args.step)
    for images, labels, digests in loader:

        def work():
            optimizer.zero_grad()
            loss = torch.nn.functional.cross_entropy(model(images), labels)
            loss.backward()
            optimizer.step()
            return loss.item() * len(labels)

        epoch.train(len(labels), int(digests.sum()), work)
    epoch.report()
    common.save(path, lambda f: torch.save({"model": model.state_dict(), "optimizer": optimizer.state_dict()}, f))


if __name__ == "__main__":
    main()
